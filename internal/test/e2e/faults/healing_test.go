//go:build linux

package faults_test

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/testnode"
)

const (
	outage = 2 * time.Minute
	// The outages of the pairs end one after the other during this time, and so at different moments between two dials.
	spread = 29 * time.Second
	// healTime allows for 2 seconds between two SYN packets, and for a handshake on a busy machine.
	healTime = 4 * time.Second

	// Since Linux 6.5, the first few SYN packets are a second apart. Zero restores the earlier doubling.
	linearTimeouts = "/proc/sys/net/ipv4/tcp_syn_linear_timeouts"
)

var pairCount = flag.Int("pairs", 3, "how many pairs of nodes each case has") //nolint:gochecknoglobals // a flag

// A setup says how the two nodes of a pair find each other, and how they connect.
type setup string

const (
	bothList   setup = "both list each other"
	oneLists   setup = "only one lists the other"
	ownConnect setup = "their own Connect"
	byGossip   setup = "gossip"
)

// This test measures on real sockets how soon nodes link again after a long outage. The network in memory can't show
// that, because it lacks the kernel's backoff between SYN packets. The test takes two and a half minutes, if -parallel
// lets all of its cases run at once.
func TestHealingAfterDroppedPackets(t *testing.T) {
	testutil.SkipUnlessFull(t)
	t.Parallel()
	for _, how := range []setup{bothList, oneLists, ownConnect, byGossip} {
		for _, linear := range []int{0, 4} {
			t.Run(fmt.Sprintf("%s, tcp_syn_linear_timeouts=%d", how, linear), func(t *testing.T) {
				t.Parallel()
				took := measure(t, how, linear)
				worst := slices.Max(took)
				t.Logf("median %.1f s, worst %.1f s", took[len(took)/2].Seconds(), worst.Seconds())
				if worst > healTime {
					t.Errorf("the pairs have healed after %s; want at most %s", took, healTime)
				}
			})
		}
	}
}

// measure cuts pairs of nodes, and returns how long each pair has taken to link again after its repair, sorted.
func measure(t *testing.T, how setup, linear int) []time.Duration {
	t.Helper()
	script := fmt.Sprintf("echo %d >%s", linear, linearTimeouts)
	if _, err := os.Stat(linearTimeouts); err != nil {
		t.Log("this kernel always doubles the time between SYN packets")
		script = ""
	}
	var pairs []*world
	for range *pairCount {
		pairs = append(pairs, startPair(t, how, script))
	}
	for _, w := range pairs {
		w.Await("a link", func(r testnode.Report) bool { return len(r.Linked) == 1 }, w.All()...)
	}

	time.Sleep(2 * time.Second) // a link that ends in its first second has a backoff of its own
	for _, w := range pairs {
		w.Cut(w.Hosts...)
	}
	time.Sleep(outage)

	var repaired []time.Time
	for _, w := range pairs {
		w.Await("no link", func(r testnode.Report) bool { return len(r.Linked) == 0 }, w.All()...)
		w.Heal(w.Hosts...)
		repaired = append(repaired, time.Now())
		time.Sleep(spread / time.Duration(len(pairs)))
	}

	took := make([]time.Duration, len(pairs))
	for i, w := range pairs {
		for j := range w.Nodes {
			for _, since := range w.Await("a new link", func(r testnode.Report) bool { return len(r.Linked) == 1 }, j).Linked {
				took[i] = max(took[i], since.Sub(repaired[i]))
			}
		}
	}
	slices.Sort(took)
	return took
}

func startPair(t *testing.T, how setup, script string) *world {
	t.Helper()
	w := newWorld(t, 2, testnode.Config{OwnConnect: how == ownConnect}, script)
	if how == byGossip {
		w.Config.URL = "gossip://"
	}
	for _, h := range w.Hosts {
		w.Pin(h) // otherwise dials fail early, with "no route to host"
	}
	for i := range w.Hosts {
		w.Config.Hosts = []string{w.addresses[1-i]}
		if how == ownConnect {
			w.Config.Hosts[0] += testnode.PoolPort
		} else if how == oneLists && i == 1 {
			w.Config.Hosts = nil
		}
		w.Start(i)
	}
	return w
}
