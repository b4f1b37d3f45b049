//go:build unix

package gossip

import (
	"errors"
	"runtime"
	"syscall"

	"golang.org/x/sys/unix"
)

// Linux delivers the packets of a group to every socket on the port, unless these
// options are off. Other systems look at what the socket has joined. See ip(7).
const ipMulticastAll, ipv6MulticastAll = 49, 29

// sharePort lets other sockets on this host, including those of other processes, listen
// on the same port.
func sharePort(_, _ string, c syscall.RawConn) error {
	var err error
	control := c.Control(func(fd uintptr) {
		err = errors.Join(
			unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEADDR, 1),
			unix.SetsockoptInt(int(fd), unix.SOL_SOCKET, unix.SO_REUSEPORT, 1),
		)
		if runtime.GOOS == "linux" { // one of the two fits the socket's family
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IP, ipMulticastAll, 0)
			_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, ipv6MulticastAll, 0)
		}
	})
	return errors.Join(control, err)
}
