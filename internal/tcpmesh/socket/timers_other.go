//go:build !linux && !windows

package socket

import (
	"syscall"
	"time"
)

// retransmitFor leaves the system's limit in place.
func retransmitFor(syscall.RawConn, time.Duration, time.Duration) {}
