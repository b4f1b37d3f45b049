package socket

import (
	"syscall"
	"time"
)

// retransmitFor makes TCP retransmit for d. It overrides the default of five retransmissions.
func retransmitFor(c syscall.RawConn, d, _ time.Duration) {
	const tcpMaxRT = 5 // TCP_MAXRT in ws2ipdef.h; in seconds
	_ = c.Control(func(fd uintptr) {
		_ = syscall.SetsockoptInt(syscall.Handle(fd), syscall.IPPROTO_TCP, tcpMaxRT, int(d.Seconds()))
	})
}
