package memberlist_test

import (
	"flag"
	"log/slog"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"

	"github.com/libcluster-go/cluster/transport/memberlist"
)

// In virtual time, no probe or join is late because the machine is busy. So one machine can run
// 1,000 nodes with the default settings, although that takes many minutes and gigabytes.
var halved = flag.Int("nodes", 6, "the size of the cluster that TestHeal cuts in half")

// TestHeal cuts the network for 100 seconds. By itself, memberlist never links those again
// that have given up on each other. A supervisor does.
func TestHeal(t *testing.T) {
	for _, tt := range []struct {
		name       string
		size       int
		away       int // nodes on the other side of the cut
		supervised bool
	}{
		{"two halves, memberlist alone", *halved, *halved / 2, false},
		{"two halves, with a supervisor", *halved, *halved / 2, true},
		{"one node that all have given up on, memberlist alone", 6, 1, false},
		{"one node that all have given up on, with a supervisor", 6, 1, true},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newNetwork(t)
				nodes := w.startCluster(t, tt.size, tt.supervised)
				awaitComplete(t, "forming", nodes, 5*time.Second)
				cut := func(side int) {
					for i := range tt.away {
						w.put(node(i), side)
					}
				}
				cut(1)
				time.Sleep(100 * time.Second)
				wantApart(t, "after 100 seconds without a network", nodes[:tt.away], nodes[tt.away:])
				cut(0)
				if tt.supervised {
					awaitComplete(t, "healing", nodes, 30*time.Second)
				} else {
					time.Sleep(5 * time.Minute)
					wantApart(t, "5 minutes after the repair", nodes[:tt.away], nodes[tt.away:])
				}
			})
		})
	}
}

// TestIsolatedNodeKeepsMembers shows what the package's documentation warns of.
func TestIsolatedNodeKeepsMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newNetwork(t)
		nodes := w.startCluster(t, 30, false)
		awaitComplete(t, "forming", nodes, 5*time.Minute)
		w.put(node(0), 1)
		time.Sleep(100 * time.Second)
		wantApart(t, "after 100 seconds", nodes[1:])
		if got := len(nodes[0].Links()); got <= 15 {
			t.Errorf("the isolated node has %d links; want most of 29", got)
		}
	})
}

// startCluster starts all nodes at once. Supervisors get about ten of them as seeds.
func (w *network) startCluster(t *testing.T, size int, supervised bool) (nodes []*memberlist.Transport) {
	t.Helper()
	var seeds static.Strategy
	for i := range size {
		nodes = append(nodes, w.start(t, i, nil))
		if i%max(size/10, 1) == 0 {
			seeds.Hosts = append(seeds.Hosts, string(node(i)))
		}
	}
	t.Cleanup(func() { // isolated, because the gossip about leaving costs as much as forming
		var closing sync.WaitGroup
		for i, n := range nodes {
			w.put(node(i), i)
			closing.Go(func() { _ = n.Close() })
		}
		closing.Wait()
	})
	for i, n := range nodes {
		if supervised {
			supervise(t, n, seeds)
		} else if i > 0 {
			must(t, n.Connect(t.Context(), node(0)))
		}
		time.Sleep(time.Millisecond) // memberlist refuses more than 128 joins at a time
	}
	return nodes
}

func supervise(t *testing.T, n *memberlist.Transport, s cluster.Strategy) {
	t.Helper()
	sup, err := cluster.Start(t.Context(), []cluster.Topology{{Name: "all", Strategy: s}},
		cluster.WithTransport(n), cluster.WithLogger(slog.New(slog.DiscardHandler)))
	must(t, err)
	t.Cleanup(func() { _ = sup.Wait() }) // t.Context is done then
}

// awaitComplete waits until each node has all others as members. Clusters of more than 32 nodes
// get longer: some node misses the gossip, and waits for the next exchange of whole lists.
func awaitComplete(t *testing.T, what string, nodes []*memberlist.Transport, limit time.Duration) {
	t.Helper()
	if len(nodes) > 32 {
		limit = 10 * time.Minute
	}
	began := time.Now()
	for slices.ContainsFunc(nodes, func(n *memberlist.Transport) bool { return len(n.Links()) != len(nodes)-1 }) {
		if time.Since(began) >= limit {
			t.Fatalf("%s takes longer than %s", what, limit)
		}
		time.Sleep(time.Second)
	}
	t.Logf("%s took %s", what, time.Since(began))
}

// wantApart checks that nodes have as many members as their own part. One node in 50 may have
// missed some gossip, so in a small cluster none may.
func wantApart(t *testing.T, when string, parts ...[]*memberlist.Transport) {
	t.Helper()
	for _, part := range parts {
		wrong := slices.DeleteFunc(slices.Clone(part), func(n *memberlist.Transport) bool { return len(n.Links()) == len(part)-1 })
		if len(wrong) > len(part)/50 {
			t.Errorf("%s, %d nodes don't have %d links; %s has %d", when, len(wrong), len(part)-1, wrong[0].Self(), len(wrong[0].Links()))
		}
	}
}
