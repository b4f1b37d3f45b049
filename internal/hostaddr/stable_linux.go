package hostaddr

import (
	"syscall"

	"golang.org/x/sys/unix"
)

// PreferStable is a Control function for a net.Dialer. It avoids temporary IPv6 source addresses
// (RFC 8981), whose connections break when they expire.
func PreferStable(_, _ string, c syscall.RawConn) error {
	const preferPublic = 0x0002 // IPV6_PREFER_SRC_PUBLIC of RFC 5014
	return c.Control(func(fd uintptr) {
		_ = unix.SetsockoptInt(int(fd), unix.IPPROTO_IPV6, unix.IPV6_ADDR_PREFERENCES, preferPublic) // fails for IPv4
	})
}
