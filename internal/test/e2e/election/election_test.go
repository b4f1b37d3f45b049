//go:build linux

// Package election_test checks that no node gets all the work by accident, in a cold start or after an outage. Virtual
// time can't show the memory of a process, a busy scheduler, or the order in which a thawed process reads its sockets.
package election_test

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/program"
	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/testnode"
)

func TestMain(m *testing.M) {
	testnode.Main(nil)
	testutil.Main(m, 4)
}

// waitLimit limits each wait. It is shorter than the minute after which Rebalance would hide a fault.
const waitLimit = 30 * time.Second

// A world's nodes offer a leader and some tasks.
type world struct{ *testnode.World }

func newWorld(t *testing.T, n int, cfg testnode.Config) *world {
	t.Helper()
	cfg.Job, cfg.Shutdown = true, true
	w := &world{testnode.NewWorld(t, n, cfg)}
	w.Patience = waitLimit
	return w
}

// add starts a node. As with a service of Kubernetes, its source lists only the nodes that have started, so the first
// node is ready alone.
func (w *world) add(i int, env ...string) {
	w.T.Helper()
	w.Config.Hosts = w.Addresses()[:i+1]
	w.StartWith(i, w.Config, env...)
}

func (w *world) awaitAllReady() { w.AwaitReady(len(w.Nodes), w.All()...) }

// awaitOneCopy waits until some nodes together run the leader and each task exactly once.
func (w *world) awaitOneCopy(limit time.Duration, nodes ...*testnode.Node) {
	w.T.Helper()
	testutil.Eventually(w.T, limit, func() error {
		copies, tasksWith := make([]int, w.Config.Tasks+1), map[int]int{}
		for _, n := range nodes {
			for i, count := range n.Report().Copies {
				copies[i] += int(count)
			}
		}
		for _, count := range copies {
			tasksWith[count]++
		}
		if tasksWith[1] != len(copies) {
			return fmt.Errorf("the tasks by their number of copies are %v; want one copy of each", tasksWith)
		}
		return nil
	})
}

// total adds up one figure of the reports of some nodes.
func total(nodes []*testnode.Node, figure func(testnode.Report) int) (sum int) {
	for _, n := range nodes {
		sum += figure(n.Report())
	}
	return sum
}

func starts(r testnode.Report) int { return r.Starts }
func ends(r testnode.Report) int   { return r.Ends }

func TestColdStartSpreadsTheTasks(t *testing.T) {
	testutil.SkipUnlessFull(t) // package tasks tests the rule in virtual time
	const nodes, tasks = 5, 5000
	w := newWorld(t, nodes, testnode.Config{Tasks: tasks, Memory: 64 << 10})
	w.add(0)
	w.AwaitReady(1, 0)
	for i := 1; i < nodes; i++ {
		time.Sleep(600 * time.Millisecond)
		w.add(i)
	}
	w.awaitAllReady()
	w.awaitOneCopy(waitLimit, w.Nodes...)

	for i, n := range w.Nodes {
		r := n.Report()
		t.Logf("node %d has run up to %d tasks, with up to %d MB of resident memory", i, r.MostRunning, r.PeakMemory>>10)
		if r.MostRunning > tasks/nodes*13/10 {
			t.Error("want at most 1.3 times its share")
		}
	}
	if n := total(w.Nodes, starts); n > tasks*11/10 {
		t.Errorf("%d tasks have started %d times", tasks, n)
	}
}

// Each trial has a cluster of its own, because the nodes' random instances must not decide.
func TestReturningNodeCancelsNoHealthyCopy(t *testing.T) {
	testutil.SkipUnlessFull(t) // each trial takes half a minute
	trials := 2
	if testutil.Nightly() {
		trials = 10
	}

	for trial := range trials {
		for name, outage := range map[string]func(*world, int) (repair func()){"cut off": cutOff, "frozen": freeze} {
			t.Run(fmt.Sprint(name, " ", trial), func(t *testing.T) {
				t.Parallel()
				w := newWorld(t, 5, testnode.Config{Tasks: 1000, MinMembers: 1}) // so that the victim returns with its own copies
				for i := range w.Hosts {
					w.add(i)
				}
				w.checkReturn(outage, trial%2 == 0)
			})
		}
	}
}

func cutOff(w *world, victim int) (repair func()) {
	w.Isolate(w.Hosts[victim])
	time.Sleep(16 * time.Second)
	w.awaitOneCopy(waitLimit, w.Nodes[victim])
	return func() { w.Heal(w.Hosts...) }
}

func freeze(w *world, victim int) (repair func()) {
	w.Freeze(victim)
	time.Sleep(20 * time.Second)
	return func() { w.Thaw(victim) }
}

// checkReturn lets the leader's node, or another, return from an outage in which the other nodes have taken its work.
func (w *world) checkReturn(outage func(*world, int) (repair func()), ofLeader bool) {
	w.T.Helper()
	w.awaitAllReady()
	w.awaitOneCopy(waitLimit, w.Nodes...)
	victim := slices.IndexFunc(w.Nodes, func(n *testnode.Node) bool { return n.Report().RunsJob() == ofLeader })
	healthy := slices.Delete(slices.Clone(w.Nodes), victim, victim+1)

	repair := outage(w, victim)
	w.awaitOneCopy(waitLimit, healthy...)
	repair()
	w.awaitAllReady()
	w.awaitOneCopy(waitLimit, w.Nodes...)

	time.Sleep(2 * time.Second) // a copy may still give way
	w.awaitOneCopy(0, w.Nodes...)
	if n := total(healthy, ends); n > 0 {
		w.T.Errorf("the return of node %d has canceled %d copies on the healthy nodes", victim, n)
	}
}

// Each node needs more time for its logins than its peers wait for a heartbeat.
func TestManyLoginsBreakNoLink(t *testing.T) {
	testutil.SkipUnlessFull(t) // it needs a minute of CPU time
	tasks := 24_000
	if testutil.Nightly() {
		tasks = 100_000
	}

	w := newWorld(t, 3, testnode.Config{Tasks: tasks, Login: 2 * time.Millisecond})
	for i := range w.Hosts {
		w.add(i, "GOMAXPROCS=1")
		defer w.Nodes[i].Kill() // each stop would make the other nodes repeat thousands of logins
	}
	w.awaitAllReady()
	began := time.Now()
	hasLostLink := func(n *testnode.Node) bool { return strings.Contains(n.Log(), program.Disconnected) }
	testutil.Await(t, 10*time.Minute, "the start of all tasks", func() bool {
		return total(w.Nodes, starts) > tasks || slices.ContainsFunc(w.Nodes, hasLostLink)
	})
	if slices.ContainsFunc(w.Nodes, hasLostLink) {
		t.Fatalf("a node has lost a link after %s", time.Since(began))
	}

	t.Logf("%d tasks have started in %s", tasks, time.Since(began))
	w.awaitOneCopy(waitLimit, w.Nodes...)
	if n := total(w.Nodes, ends); n > 0 {
		t.Errorf("%d copies were canceled", n)
	}
}
