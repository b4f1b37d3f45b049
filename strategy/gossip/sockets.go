package gossip

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/libcluster-go/cluster/internal/logs"
	"github.com/libcluster-go/cluster/transport"
)

const (
	// lookInterval is the minimum time between two listings of the interfaces. Each costs
	// about 0.2 ms for each interface.
	lookInterval = time.Second

	maxDatagram = 1 << 16 // the receive buffer's size; Windows can't receive a longer packet
)

// A network provides interfaces and sockets: this host's, or those of a test.
type network struct {
	interfaces func() ([]iface, error)
	listen     func(ctx context.Context, p path) (socket, error)
}

// A socket sends and receives heartbeats on one network interface, in one address family.
type socket interface {
	Send(packet []byte) error
	Receive(buf []byte) (int, error) // fails once the socket is closed
	Close() error
}

// A sockets holds one socket for each usable interface and address family (a path). Its methods are called from one
// goroutine.
type sockets struct {
	strategy Strategy
	network  network
	packets  chan []byte // delivers the packets that any of the sockets receives

	looked     time.Time
	interfaces []iface
	paths      []path
	open       map[path]socket
	readers    sync.WaitGroup
}

// refresh finds the usable interfaces and address families (paths), and closes the sockets of paths that are gone. It
// reports whether the paths have changed.
func (s *sockets) refresh(self transport.Node) (changed bool, err error) {
	if now := time.Now(); now.Sub(s.looked) >= lookInterval {
		found, err := s.network.interfaces()
		if err != nil {
			return false, logs.WithHint(fmt.Errorf("gossip: the network interfaces can't be listed: %w", err),
				"with systemd, add AF_NETLINK to RestrictAddressFamilies")
		}
		s.looked, s.interfaces = now, found
	}
	paths, err := s.strategy.paths(s.interfaces, self)
	if err != nil {
		return false, err
	}
	changed = !slices.Equal(paths, s.paths)
	s.paths = paths
	s.closeExcept(paths)
	return changed, nil
}

// send sends a packet on one interface, in one address family. It opens a socket if there is none, and closes it if it
// fails.
func (s *sockets) send(ctx context.Context, p path, packet []byte) error {
	if s.open[p] == nil {
		one, err := s.network.listen(ctx, p)
		if err != nil {
			return err
		}
		s.open[p] = one
		s.readers.Go(func() { s.read(ctx, one) })
	}
	if err := s.open[p].Send(packet); err != nil {
		_ = s.open[p].Close()
		delete(s.open, p)
		return fmt.Errorf("gossip: sending to %s on interface %s: %w", p.group, p.name, err)
	}
	return nil
}

func (s *sockets) closeExcept(paths []path) {
	for p, one := range s.open {
		if !slices.Contains(paths, p) {
			_ = one.Close()
			delete(s.open, p)
		}
	}
}

// close waits until all sockets are closed. The context that was passed to send must be done.
func (s *sockets) close() {
	s.closeExcept(nil)
	s.readers.Wait()
}

// read forwards a socket's packets until receiving fails.
func (s *sockets) read(ctx context.Context, one socket) {
	defer func() { _ = one.Close() }() // so that sending fails as well, which replaces the socket
	buf := make([]byte, maxDatagram)
	for {
		n, err := one.Receive(buf)
		if err != nil {
			return
		}
		select {
		case s.packets <- slices.Clone(buf[:n]):
		case <-ctx.Done():
			return
		}
	}
}
