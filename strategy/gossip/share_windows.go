package gossip

import (
	"errors"
	"syscall"

	"golang.org/x/sys/windows"
)

// sharePort lets other sockets on this host, including those of other processes, listen
// on the same port.
func sharePort(_, _ string, c syscall.RawConn) error {
	var err error
	control := c.Control(func(fd uintptr) {
		err = windows.SetsockoptInt(windows.Handle(fd), windows.SOL_SOCKET, windows.SO_REUSEADDR, 1)
	})
	return errors.Join(control, err)
}
