//go:build linux

package hosts

import (
	"context"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"runtime"

	"golang.org/x/sys/unix"
)

const (
	// namespaces is the directory where ip(8) keeps named namespaces.
	namespaces = "/run/netns"
	// ownNamespace is the network namespace of the calling thread.
	ownNamespace = "/proc/thread-self/ns/net"
)

// Dial connects from the host to an address, like [net.Dialer.DialContext], so that a test
// can reach servers on its hosts. The address must contain an IP address, not a name. Dial
// is safe for concurrent use.
func (h *Host) Dial(ctx context.Context, network, address string) (net.Conn, error) {
	leave, err := h.enter()
	if err != nil {
		return nil, err
	}
	defer leave()
	var d net.Dialer
	return d.DialContext(ctx, network, address) // the socket stays in the namespace
}

// enter moves the calling goroutine into the host's namespace until it calls leave.
func (h *Host) enter() (leave func(), err error) {
	home, err := os.Open(ownNamespace)
	if err != nil {
		return nil, fmt.Errorf("hosts: %w", err)
	}
	there, err := os.Open(filepath.Join(namespaces, h.namespace))
	if err != nil {
		_ = home.Close()
		return nil, fmt.Errorf("hosts: %w", err)
	}
	defer func() { _ = there.Close() }()
	runtime.LockOSThread()
	leave = func() {
		defer func() { _ = home.Close() }()
		if err := unix.Setns(int(home.Fd()), unix.CLONE_NEWNET); err != nil {
			// Other goroutines would run on the host. Ending the thread doesn't help
			// either, because the programs that it has started are killed with it.
			panic(fmt.Sprintf("hosts: setns from %s: %v", h.namespace, err))
		}
		runtime.UnlockOSThread()
	}
	if err := unix.Setns(int(there.Fd()), unix.CLONE_NEWNET); err != nil {
		leave()
		return nil, fmt.Errorf("hosts: setns to %s: %w", h.namespace, err)
	}
	return leave, nil
}
