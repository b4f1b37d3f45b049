//go:build !linux && !windows

package socket

import (
	"syscall"
	"time"
)

// retransmitFor does nothing on this system, so TCP retransmits for as long as the system's settings say.
func retransmitFor(syscall.RawConn, time.Duration, time.Duration) {}
