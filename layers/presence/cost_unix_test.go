//go:build unix

package presence_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/presence"
)

// BenchmarkUpdate reports the CPU time that ten nodes spend together on one update.
func BenchmarkUpdate(b *testing.B) {
	type status struct {
		Name, Device string
		Typing       bool
		Round        int
	}
	const nodes, users = 10, 500
	trackers := make([]*presence.Tracker[status], nodes)
	clustertest.Start(b, nodes, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
		trackers[n.Index] = testutil.MustGet(presence.New[status](n.Supervisor, "test", presence.Options{}))
	}})
	var entries []*presence.Tracked[status]
	for i := range nodes * users {
		entries = append(entries, testutil.MustGet(trackers[i%nodes].Track(fmt.Sprint("room-", i/nodes), fmt.Sprint("user-", i), status{})))
	}

	round := 0
	updateAll := func() {
		round++
		for _, e := range entries {
			testutil.Must(b, e.Update(status{"Ada Lovelace", "phone", true, round}))
		}
		for i := range nodes * nodes { // each node has the last update of each node
			testutil.Await(b, time.Minute, "the updates", func() bool {
				last := trackers[i/nodes].Get(fmt.Sprint("room-", users-1), fmt.Sprint("user-", len(entries)-1-i%nodes))
				return len(last) == 1 && last[0].Value.Round == round
			})
		}
	}

	updateAll()
	began := testutil.CPUTime()
	for b.Loop() {
		updateAll()
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric((testutil.CPUTime()-began).Seconds()*1e6/float64(b.N*len(entries)), "cpu-µs/update")
}
