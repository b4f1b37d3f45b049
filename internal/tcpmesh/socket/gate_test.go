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
		{"oldest from the busiest source", []string{"10.0.0.9", hostA, hostB, hostA, "10.0.0.3"}, nil, 1},
		{"equally busy sources", []string{hostA, hostB, "10.0.0.3"}, nil, 0},
		{"an IPv6 network", []string{hostA, "2001:db8::1", "2001:db8:0:1::1", "2001:db8::2", hostB}, nil, 1},
		{"IPv4-mapped address", []string{hostB, "::ffff:10.0.0.1", hostA, "10.0.0.3"}, nil, 1},
		{"the oldest is authenticated", []string{hostA, hostA, hostB}, []int{0}, 1},
		{"two of the busiest are authenticated", []string{hostA, hostA, hostA, hostB, hostB}, []int{0, 1}, 3},
		{"half are authenticated", []string{hostB, hostA, hostA, hostB}, []int{1, 2}, 0},
		{"more than half are authenticated", []string{hostB, hostB, hostA, hostA, hostA}, []int{1, 2, 3}, 2},
		{"all are authenticated", []string{hostB, hostA}, []int{0, 1}, 0},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			g := &Gate{Limit: len(tt.from)}
			var all []*fakeConn
			for i, addr := range tt.from {
				all = append(all, &fakeConn{from: addr})
				g.add(all[i]).Proved.Store(slices.Contains(tt.proved, i))
			}

			g.add(&fakeConn{from: "10.0.0.99"})
			for i, c := range all {
				if c.closed != (i == tt.victim) || len(g.pending) != g.Limit {
					t.Errorf("connection %d: closed = %v with %d pending, want only connection %d closed", i, c.closed, len(g.pending), tt.victim)
				}
			}
		})
	}
}
