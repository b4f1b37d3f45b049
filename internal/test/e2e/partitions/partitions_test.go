//go:build linux

// Package partitions_test splits clusters of real processes with nftables. The nodes have no setting but their secret
// and their list of hosts.
package partitions_test

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/testnode"
)

const keys = 20

func TestMain(m *testing.M) {
	testnode.Main(nil)
	testutil.Main(m, 8)
}

// TestPartition cuts the leader off with the smaller or equal part of the cluster. Two new nodes then start beside it, and
// it stops, as in a deploy.
func TestPartition(t *testing.T) {
	const longerThanACrash = 40 * time.Second
	tests := []struct {
		nodes  int
		length time.Duration
		full   bool
	}{
		{nodes: 2, length: longerThanACrash, full: true},
		{nodes: 3, length: longerThanACrash},
		{nodes: 4, length: longerThanACrash, full: true},
		{nodes: 5, length: 4*time.Minute + 55*time.Second, full: true},
		{nodes: 20, length: longerThanACrash, full: true},
	}
	for _, tt := range tests {
		t.Run(fmt.Sprint(tt.nodes, " nodes for ", tt.length), func(t *testing.T) {
			if tt.full {
				testutil.SkipUnlessFull(t)
			}
			if tt.nodes < 20 { // the large cluster needs the processors for itself
				t.Parallel()
			}
			partition(t, tt.nodes, tt.length)
		})
	}
}

func partition(t *testing.T, size int, length time.Duration) {
	t.Helper()
	w := testnode.NewWorld(t, size+2, testnode.Config{Job: true, TaskRuns: true, Counters: keys, Shutdown: true})
	listed, old := w.Addresses()[:size], w.All()[:size]
	w.Config.Hosts = listed
	if size < 20 {
		w.Config.Tasks = 6
	}
	w.Start(old...)
	awaitWorking(w, old)
	if size >= 20 {
		time.Sleep(15 * time.Second) // after a slow start, it takes up to 13 seconds until every node has a vote
	}

	leader := w.AwaitJob(old...)
	cutOff, rest := []int{size, size + 1}, []int{}
	for i := range size {
		if index := (leader + i) % size; i < size/2 {
			cutOff = append(cutOff, index)
		} else {
			rest = append(rest, index)
		}
	}
	heals := time.Now().Add(length)
	w.Isolate(pick(w.Hosts, cutOff)...)
	w.Start(size, size+1)
	w.Await("a ready replacement", func(r testnode.Report) bool { return r.Members > 0 && r.Reason == "" }, size, size+1)

	// Of two halves, the one whose address and port sort first wins.
	winners, losers := rest, cutOff
	lowest := slices.Index(listed, slices.MinFunc(listed, func(a, b string) int { return cmp.Compare(a+":4370", b+":4370") }))
	if size%2 == 0 && slices.Contains(cutOff, lowest) {
		winners, losers = cutOff, rest
	}
	w.Await("a node outside the majority", func(r testnode.Report) bool { return !r.InMajority }, losers...)
	w.Nodes[leader].Stop()
	isStopped := func(i int) bool { return i == leader }
	winners = slices.DeleteFunc(winners, isStopped)
	testutil.Eventually(t, w.Patience, func() error { return testnode.CheckRunning(pick(w.Nodes, winners)) })

	time.Sleep(time.Until(heals))
	w.Heal(w.Hosts...)
	awaitWorking(w, slices.DeleteFunc(w.All(), isStopped))

	testnode.WantNoLostWrite(t, w.Nodes)
	w.WantNoOverlap()
}

func pick[T any](all []T, indexes []int) (some []T) {
	for _, i := range indexes {
		some = append(some, all[i])
	}
	return some
}

func awaitWorking(w *testnode.World, nodes []int) {
	w.T.Helper()
	testnode.AwaitWorking(w.T, w.Patience, pick(w.Nodes, nodes))
}
