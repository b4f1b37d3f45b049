package socket

import (
	"errors"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"
)

// This file accepts connections, and limits how many of them may be in their handshake.
//
// At the limit, an [Acceptor] closes the oldest connection of the source that has the most. A flood from one source
// then doesn't block other sources, and a fast node can connect even from the same source. A source is an IPv4 address
// or an IPv6 /64.

// An Acceptor is a listener that limits how many connections may be in their handshake. Its methods may be called from
// any goroutine.
type Acceptor struct {
	net.Listener
	Limit int

	closed atomic.Bool // not every listener says net.ErrClosed, or may be closed twice

	mu      sync.Mutex
	pending []*Accepted // the connections that are in their handshake, oldest first
}

// Accepted is a connection that an Acceptor has accepted.
type Accepted struct {
	net.Conn
	Source netip.Prefix
	// Proved is set by the caller once the other end has proved that it is a member.
	Proved atomic.Bool
}

// Serve calls start for each connection, until the listener is closed. start must not block, and
// must arrange for Release to be called. Serve reports errors, such as too many open files, and
// continues. It returns nil after Close, and an error if somebody else has closed the listener.
func (a *Acceptor) Serve(start func(*Accepted), report func(error)) error {
	for {
		conn, err := a.Accept()
		if err == nil && conn == nil {
			err = errors.New("the listener of Config.Listen has returned neither a connection nor an error")
		}

		switch {
		case err == nil:
			start(a.add(conn))
		case a.closed.Load():
			return nil
		case errors.Is(err, net.ErrClosed):
			return err
		default:
			report(err)
			time.Sleep(50 * time.Millisecond)
		}
	}
}

// Close closes the listener, which ends Serve. Further calls do nothing.
func (a *Acceptor) Close() error {
	if a.closed.Swap(true) {
		return nil
	}
	return a.Listener.Close()
}

func (a *Acceptor) add(conn net.Conn) *Accepted {
	c, ip := &Accepted{Conn: conn}, AddrPort(conn.RemoteAddr()).Addr()
	c.Source, _ = ip.Prefix(min(ip.BitLen(), 64))

	a.mu.Lock()
	if len(a.pending) >= a.Limit {
		i := victim(a.pending)
		defer a.pending[i].Close() // runs without the lock, because Close may be the program's code
		a.pending = slices.Delete(a.pending, i, i+1)
	}
	a.pending = append(a.pending, c)
	a.mu.Unlock()
	return c
}

// victim chooses the connection to close when too many are in their handshake: the oldest from the source that has the
// most. Authenticated connections have nearly finished and are spared, unless they hold more than half of the slots.
func victim(pending []*Accepted) (index int) {
	members := 0
	for _, c := range pending {
		if c.Proved.Load() {
			members++
		}
	}
	fromMembers := 2*members > len(pending)
	counts, most := map[netip.Prefix]int{}, 0
	for i, c := range slices.Backward(pending) { // so that each source's count is highest at its oldest connection
		if c.Proved.Load() == fromMembers {
			if counts[c.Source]++; counts[c.Source] >= most {
				index, most = i, counts[c.Source]
			}
		}
	}
	return index
}

// Release notes that a handshake is over, so the acceptor won't close its connection.
func (a *Acceptor) Release(c *Accepted) {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.pending = slices.DeleteFunc(a.pending, func(other *Accepted) bool { return other == c })
}
