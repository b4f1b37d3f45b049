//go:build linux

package faults_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// A jobCluster has five nodes that offer the job. A run lasts until its call has been canceled.
type jobCluster struct {
	*world

	rank  []int // the nodes, as owners of the job
	order []int // after awaitHealthy: the node that runs the job, and then the others as they would take it over
}

func startJobs(t *testing.T) *jobCluster {
	t.Helper()
	c := &jobCluster{world: newWorld(t, 5, config{Job: true, JobCall: true}, "")}
	c.startAll()
	for _, node := range c.awaitMembers(0, len(c.nodes)).Rank {
		c.rank = append(c.rank, slices.Index(c.addresses, node.Host()))
	}
	c.awaitHealthy()
	return c
}

func (c *jobCluster) awaitMembers(i, n int) report {
	c.t.Helper()
	met := func(r report) bool { return r.ReadyMembers == n && r.LinkedMembers == n }
	return c.await(i, fmt.Sprint(n, " members"), met)
}

// awaitJob waits until the job runs on one node and on no other.
func (c *jobCluster) awaitJob(on int) {
	c.t.Helper()
	for _, i := range c.order {
		c.await(i, "the job only on "+c.addresses[on], func(r report) bool { return r.running() == (i == on) })
	}
}

// wantJobToStay checks that the job runs on one node, and doesn't move for a while.
func (c *jobCluster) wantJobToStay(on int) {
	c.t.Helper()
	time.Sleep(time.Second) // long enough for a wrong reaction to show
	if got := c.runningOn(); !slices.Equal(got, []int{on}) {
		c.t.Errorf("the job runs on the nodes %v; want it to stay on %d alone", got, on)
	}
}

func (c *jobCluster) runningOn() []int {
	return slices.DeleteFunc(slices.Clone(c.rank), func(i int) bool { return !c.nodes[i].Report().running() })
}

// awaitHealthy waits until all nodes are linked and one runs the job, and sets their order.
func (c *jobCluster) awaitHealthy() {
	c.t.Helper()
	for i := range c.nodes {
		c.awaitMembers(i, len(c.nodes))
	}

	var on []int
	testutil.Await(c.t, waitLimit, "the job on one node", func() bool { on = c.runningOn(); return len(on) == 1 })
	others := slices.DeleteFunc(slices.Clone(c.rank), func(i int) bool { return i == on[0] })
	c.order = slices.Concat(on, others)
}

// pauses returns the time between each run and the next. An overlap is negative.
func (c *jobCluster) pauses() (pauses []time.Duration) {
	var runs []jobRun
	for _, n := range c.nodes {
		runs = append(runs, n.Report().Runs...)
	}
	slices.SortFunc(runs, func(a, b jobRun) int { return a.Began.Compare(b.Began) })

	for i, next := range runs[1:] {
		ended := runs[i].Ended
		if ended.IsZero() {
			ended = time.Now()
		}
		pauses = append(pauses, next.Began.Sub(ended))
	}
	return pauses
}

// This test measures times, so it doesn't run in parallel with the others.
func TestJobOnAFrozenNode(t *testing.T) {
	testutil.SkipUnlessFull(t) // it waits for 15 seconds
	c := startJobs(t)
	frozen, successor := c.order[0], c.order[1]
	before := c.nodes[frozen].Report()

	c.freeze(frozen)
	resume := time.After(15 * time.Second)
	c.await(successor, "the job", func(r report) bool { return r.running() })
	<-resume
	resumed := time.Now()
	c.thaw(frozen)

	// One of the two copies has to end.
	c.awaitHealthy()
	after := c.nodes[frozen].Report()
	ended := c.nodes[successor].Report().lastRun().Ended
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

		pauses := c.pauses()
		overlap, took := -pauses[len(pauses)-1], time.Since(cut)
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
