package memberlist_test

import (
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"

	"github.com/libcluster-go/cluster/transport/memberlist"
)

// TestHeal cuts the network for 100 seconds. By itself, memberlist never links those again
// that have given up on each other. A supervisor does.
func TestHeal(t *testing.T) {
	for _, tt := range []struct {
		name       string
		away       int // nodes on the other side of the cut
		supervised bool
	}{
		{"two halves, memberlist alone", 3, false},
		{"two halves, with a supervisor", 3, true},
		{"one node that all have given up on, memberlist alone", 1, false},
		{"one node that all have given up on, with a supervisor", 1, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				const size = 6
				w := newNetwork(t)
				var nodes []*memberlist.Transport
				var hosts static.Strategy
				for i := range size {
					nodes = append(nodes, w.start(t, i, nil))
					hosts.Hosts = append(hosts.Hosts, string(node(i)))
				}
				for _, n := range nodes {
					if tt.supervised {
						supervise(t, n, hosts)
					} else if n != nodes[0] && n.Connect(t.Context(), node(0)) != nil {
						t.Fatal("the cluster doesn't form")
					}
				}
				time.Sleep(5 * time.Second)
				wantLinks(t, "before the cut", nodes, size-1)

				cut := func(side int) {
					for i := range tt.away {
						w.put(node(i), side)
					}
				}
				wantParts := func(when string) {
					t.Helper()
					wantLinks(t, when, nodes[:tt.away], tt.away-1)
					wantLinks(t, when, nodes[tt.away:], size-tt.away-1)
				}
				cut(1)
				time.Sleep(100 * time.Second)
				wantParts("after 100 seconds without a network")
				cut(0)
				if tt.supervised {
					time.Sleep(30 * time.Second)
					wantLinks(t, "30 seconds after the repair", nodes, size-1)
				} else {
					time.Sleep(5 * time.Minute)
					wantParts("5 minutes after the repair")
				}
			})
		})
	}
}

func supervise(t *testing.T, n *memberlist.Transport, s cluster.Strategy) {
	t.Helper()
	sup, err := cluster.Start(t.Context(), []cluster.Topology{{Name: "all", Strategy: s}},
		cluster.WithTransport(n), cluster.WithLogger(slog.New(slog.DiscardHandler)))
	must(t, err)
	t.Cleanup(func() { _ = sup.Wait() }) // t.Context is done then
}

// wantLinks checks how many links each node has.
func wantLinks(t *testing.T, when string, nodes []*memberlist.Transport, want int) {
	t.Helper()
	for _, n := range nodes {
		if links := len(n.Links()); links != want {
			t.Errorf("%s, %s has %d links; want %d", when, n.Self(), links, want)
		}
	}
}
