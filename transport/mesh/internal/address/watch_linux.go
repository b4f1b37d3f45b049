package address

import (
	"errors"

	"golang.org/x/sys/unix"
)

// A Watcher learns from the kernel when an interface, an address or a route changes. Reading them
// all takes milliseconds on a host with many containers, so an idle node shouldn't do it regularly.
// A nil Watcher always reports a change. Only one goroutine may use a Watcher.
type Watcher struct {
	netlink int  // the socket on which the kernel reports changes; see rtnetlink(7)
	asked   bool // true after the first call of changed, which always reports a change
}

// Watch returns a watcher for this machine, or nil if the kernel refuses, as some sandboxes do.
func Watch() *Watcher {
	const ipv6Rule = 1 << (unix.RTNLGRP_IPV6_RULE - 1)
	const groups = unix.RTMGRP_LINK | unix.RTMGRP_IPV4_IFADDR | unix.RTMGRP_IPV6_IFADDR |
		unix.RTMGRP_IPV4_ROUTE | unix.RTMGRP_IPV6_ROUTE | unix.RTMGRP_IPV4_RULE | ipv6Rule

	fd, err := unix.Socket(unix.AF_NETLINK, unix.SOCK_RAW|unix.SOCK_CLOEXEC|unix.SOCK_NONBLOCK, unix.NETLINK_ROUTE)
	if err != nil {
		return nil
	}
	if err := unix.Bind(fd, &unix.SockaddrNetlink{Family: unix.AF_NETLINK, Groups: groups}); err != nil {
		_ = unix.Close(fd)
		return nil
	}
	return &Watcher{netlink: fd}
}

// changed reports whether anything may have changed since its last call. The first call reports true.
func (w *Watcher) changed() bool {
	if w == nil {
		return true
	}

	changed := !w.asked
	w.asked = true
	for {
		// A read removes a whole notice, however short the buffer is. ENOBUFS means that some were lost.
		_, err := unix.Read(w.netlink, make([]byte, 1))
		if errors.Is(err, unix.EAGAIN) {
			return changed
		}
		if err != nil && !errors.Is(err, unix.ENOBUFS) {
			return true
		}
		changed = true
	}
}

// Close frees the watcher. It may be called once.
func (w *Watcher) Close() {
	if w != nil {
		_ = unix.Close(w.netlink)
	}
}
