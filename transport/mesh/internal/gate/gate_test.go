package gate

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

// TestBusiestAddressLosesASlot: when there are too many, the oldest of the place that has
// the most goes.
func TestBusiestAddressLosesASlot(t *testing.T) {
	const here, there = "10.0.0.1", "10.0.0.2"
	tests := []struct {
		name   string
		from   []string
		proved []int
		goes   int
	}{
		{"the oldest of the busiest", []string{"10.0.0.9", here, there, here, "10.0.0.3"}, nil, 1},
		{"all are alike", []string{here, there, "10.0.0.3"}, nil, 0},
		{"an IPv6 network", []string{here, "2001:db8::1", "2001:db8:0:1::1", "2001:db8::2", there}, nil, 1},
		{"the same, mapped", []string{there, "::ffff:10.0.0.1", here, "10.0.0.3"}, nil, 1},
		{"the oldest is proved", []string{here, here, there}, []int{0}, 1},
		{"two of the busiest are proved", []string{here, here, here, there, there}, []int{0, 1}, 3},
		{"half are proved", []string{there, here, here, there}, []int{1, 2}, 0},
		{"more than half are proved", []string{there, there, here, here, here}, []int{1, 2, 3}, 2},
		{"all are proved", []string{there, here}, []int{0, 1}, 0},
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
				if gone := c.closed; gone != (i == tt.goes) || len(g.pending) != g.Limit {
					t.Errorf("number %d, from %s: gone %v, want number %d to go", i, tt.from[i], gone, tt.goes)
				}
			}
		})
	}
}
