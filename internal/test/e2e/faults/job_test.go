//go:build linux

package faults_test

import (
	"cmp"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/testnode"
)

// A jobCluster has five nodes that offer the job. A run lasts until its call has been canceled.
type jobCluster struct {
	*world

	rank  []int // the nodes, as owners of the job
	order []int // after awaitHealthy: the node that runs the job, and then the others as they would take it over
}

func startJobs(t *testing.T) *jobCluster {
	t.Helper()
	c := &jobCluster{world: newWorld(t, 5, testnode.Config{Job: true, JobCall: true, MinMembers: 3}, "")}
	c.StartAll()
	for _, node := range c.awaitMembers(0, len(c.Nodes)).Rank {
		c.rank = append(c.rank, slices.Index(c.addresses, node.Host()))
	}
	c.awaitHealthy()
	return c
}

func (c *jobCluster) awaitMembers(i, n int) testnode.Report {
	c.T.Helper()
	met := func(r testnode.Report) bool { return r.Members == n && r.Ready == n }
	return c.Await(fmt.Sprint(n, " members"), met, i)
}

// awaitJob waits until the job runs on one node and on no other.
func (c *jobCluster) awaitJob(on int) {
	c.T.Helper()
	for _, i := range c.order {
		c.Await("the job only on "+c.addresses[on], func(r testnode.Report) bool { return r.RunsJob() == (i == on) }, i)
	}
}

// wantJobToStay checks that the job runs on one node, and doesn't move for a while.
func (c *jobCluster) wantJobToStay(on int) {
	c.T.Helper()
	time.Sleep(time.Second) // long enough for a wrong reaction to show
	if got := c.runningOn(); !slices.Equal(got, []int{on}) {
		c.T.Errorf("the job runs on the nodes %v; want it to stay on %d alone", got, on)
	}
}

func (c *jobCluster) runningOn() []int {
	return slices.DeleteFunc(slices.Clone(c.rank), func(i int) bool { return !c.Nodes[i].Report().RunsJob() })
}

// awaitHealthy waits until all nodes are linked and one runs the job, and sets their order.
func (c *jobCluster) awaitHealthy() {
	c.T.Helper()
	for i := range c.Nodes {
		c.awaitMembers(i, len(c.Nodes))
	}

	var on []int
	testutil.Await(c.T, c.Patience, "the job on one node", func() bool { on = c.runningOn(); return len(on) == 1 })
	others := slices.DeleteFunc(slices.Clone(c.rank), func(i int) bool { return i == on[0] })
	c.order = slices.Concat(on, others)
}

// This test measures times, so it doesn't run in parallel with the others.
func TestJobOnAFrozenNode(t *testing.T) {
	testutil.SkipUnlessFull(t) // it waits for 15 seconds
	c := startJobs(t)
	frozen, successor := c.order[0], c.order[1]
	before := c.Nodes[frozen].Report()

	c.Freeze(frozen)
	resume := time.After(15 * time.Second)
	c.Await("the job", testnode.Report.RunsJob, successor)
	<-resume
	resumed := time.Now()
	c.Thaw(frozen)

	// One of the two copies has to end.
	c.awaitHealthy()
	after := c.Nodes[frozen].Report()
	ended := c.Nodes[successor].Report().LastRun().Ended
	if old := after.Runs[len(before.Runs)-1].Ended; ended.IsZero() || !old.IsZero() && old.Before(ended) {
		ended = old
	}

	t.Logf("the overlap ended %s after the node resumed, including the call's grace", ended.Sub(resumed))
	if ended.Sub(resumed) > time.Second {
		t.Error("want at most 1s")
	}
}

func TestJobInAPartition(t *testing.T) {
	t.Parallel()
	c := startJobs(t)
	for i := range testutil.Scale(1, 10) {
		time.Sleep(time.Duration(i) * 700 * time.Millisecond) // cut at different times between two pings
		c.Isolate(c.Hosts[c.order[0]], c.Hosts[c.order[1]])
		cut := time.Now()
		c.awaitJob(c.order[2])

		runs := c.Runs()
		old, next := runs[len(runs)-2], runs[len(runs)-1]
		overlap, took := cmp.Or(old.Ended, time.Now()).Sub(next.Began), time.Since(cut)
		t.Logf("moved after %s; overlap %s, including the call's grace", took, overlap)
		if took > 15*time.Second || overlap > 0 {
			t.Error("want it to move soon after DownAfter, without an overlap")
		}

		c.awaitMembers(c.order[1], 2)
		c.awaitMembers(c.order[3], 3)
		c.awaitJob(c.order[2])

		successor := c.order[2]
		c.Heal(c.Hosts...)
		c.awaitHealthy()
		c.wantJobToStay(successor)
	}
}
