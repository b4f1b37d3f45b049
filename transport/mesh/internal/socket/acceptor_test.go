package socket

import (
	"net"
	"slices"
	"testing"
)

type fakeConn struct {
	net.Conn
	from   string
	closed bool
}

func (c *fakeConn) Close() error         { c.closed = true; return nil }
func (c *fakeConn) RemoteAddr() net.Addr { return &net.TCPAddr{IP: net.ParseIP(c.from)} }

// At the limit, the oldest connection from the busiest source is closed.
func TestBusiestAddressLosesASlot(t *testing.T) {
	const hostA, hostB = "10.0.0.1", "10.0.0.2"
	tests := []struct {
		name   string
		from   []string
		proved []int
		victim int
	}{
		{name: "oldest from the busiest source", from: []string{"10.0.0.9", hostA, hostB, hostA, "10.0.0.3"}, victim: 1},
		{name: "equally busy sources", from: []string{hostA, hostB, "10.0.0.3"}, victim: 0},
		{name: "an IPv6 network", from: []string{hostA, "2001:db8::1", "2001:db8:0:1::1", "2001:db8::2", hostB}, victim: 1},
		{name: "IPv4-mapped address", from: []string{hostB, "::ffff:10.0.0.1", hostA, "10.0.0.3"}, victim: 1},
		{name: "the oldest is authenticated", from: []string{hostA, hostA, hostB}, proved: []int{0}, victim: 1},
		{name: "two of the busiest are authenticated", from: []string{hostA, hostA, hostA, hostB, hostB}, proved: []int{0, 1}, victim: 3},
		{name: "half are authenticated", from: []string{hostB, hostA, hostA, hostB}, proved: []int{1, 2}, victim: 0},
		{name: "more than half are authenticated", from: []string{hostB, hostB, hostA, hostA, hostA}, proved: []int{1, 2, 3}, victim: 2},
		{name: "all are authenticated", from: []string{hostB, hostA}, proved: []int{0, 1}, victim: 0},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			a := &Acceptor{Limit: len(tt.from)}
			var all []*fakeConn
			for i, addr := range tt.from {
				all = append(all, &fakeConn{from: addr})
				a.add(all[i]).Proved.Store(slices.Contains(tt.proved, i))
			}

			a.add(&fakeConn{from: "10.0.0.99"})
			for i, c := range all {
				if c.closed != (i == tt.victim) || len(a.pending) != a.Limit {
					t.Errorf("connection %d: closed = %v with %d pending, want only connection %d closed",
						i, c.closed, len(a.pending), tt.victim)
				}
			}
		})
	}
}
