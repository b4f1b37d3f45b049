//go:build linux

package election_test

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/program"
)

const (
	// waitLimit limits each wait. It is shorter than the minute after which Rebalance would hide a fault.
	waitLimit = 30 * time.Second

	secret = "LIBCLUSTER_SECRET=the secret of these tests"
)

// A world has one process on each of its hosts.
type world struct {
	*hosts.Net
	t     *testing.T
	cfg   config
	nodes []*program.Func[report]
}

func newWorld(t *testing.T, n int, cfg config) *world {
	t.Helper()
	return &world{Net: hosts.New(t, n), t: t, cfg: cfg}
}

// add starts a node on the next host. As with a service of Kubernetes, its source lists only the nodes that have
// started, so the first node is ready alone.
func (w *world) add(env ...string) {
	w.t.Helper()
	i, cfg := len(w.nodes), w.cfg
	cfg.Hosts = w.Addresses()[:i+1]
	w.nodes = append(w.nodes, program.StartFunc[report](w.t, cfg.Hosts[i], w.Hosts[i].Self(append(env, secret)...), cfg))
}

func (w *world) awaitReady() {
	w.t.Helper()
	for _, n := range w.nodes {
		n.Await(time.Now().Add(waitLimit), "that all nodes are ready", func(r report) bool { return r.Ready == len(w.nodes) })
	}
}

// awaitOneCopy waits until some nodes together run the leader and each task exactly once.
func (w *world) awaitOneCopy(limit time.Duration, nodes ...*program.Func[report]) {
	w.t.Helper()
	testutil.Eventually(w.t, limit, func() error {
		copies, tasksWith := make([]int, w.cfg.Tasks+1), map[int]int{}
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
func total(nodes []*program.Func[report], figure func(report) int) (sum int) {
	for _, n := range nodes {
		sum += figure(n.Report())
	}
	return sum
}

func starts(r report) int { return r.Starts }
func ends(r report) int   { return r.Ends }

func TestColdStartSpreadsTheTasks(t *testing.T) {
	testutil.SkipUnlessFull(t) // package tasks tests the rule in virtual time
	const nodes, tasks = 5, 5000
	w := newWorld(t, nodes, config{Tasks: tasks, Memory: 64 << 10})
	w.add()
	w.awaitReady()
	for range nodes - 1 {
		time.Sleep(600 * time.Millisecond)
		w.add()
	}
	w.awaitReady()
	w.awaitOneCopy(waitLimit, w.nodes...)

	for i, n := range w.nodes {
		r := n.Report()
		t.Logf("node %d has run up to %d tasks, with up to %d MB of resident memory", i, r.MostRunning, r.PeakMemory>>10)
		if r.MostRunning > tasks/nodes*13/10 {
			t.Error("want at most 1.3 times its share")
		}
	}
	if n := total(w.nodes, starts); n > tasks*11/10 {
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
				w := newWorld(t, 5, config{Tasks: 1000, MinMembers: 1}) // so that the victim returns with its own copies
				for range w.Hosts {
					w.add()
				}
				w.checkReturn(outage, trial%2 == 0)
			})
		}
	}
}

func cutOff(w *world, victim int) (repair func()) {
	w.Isolate(w.Hosts[victim])
	time.Sleep(16 * time.Second)
	w.awaitOneCopy(waitLimit, w.nodes[victim])
	return func() { w.Heal(w.Hosts...) }
}

func freeze(w *world, victim int) (repair func()) {
	thaw := func() { w.nodes[victim].Signal(syscall.SIGCONT) }
	w.nodes[victim].Signal(syscall.SIGSTOP)
	time.Sleep(20 * time.Second)
	return thaw
}

// checkReturn lets the leader's node, or another, return from an outage in which the other nodes have taken its work.
func (w *world) checkReturn(outage func(*world, int) (repair func()), ofLeader bool) {
	w.t.Helper()
	w.awaitReady()
	w.awaitOneCopy(waitLimit, w.nodes...)
	victim := slices.IndexFunc(w.nodes, func(n *program.Func[report]) bool { return n.Report().leads() == ofLeader })
	healthy := slices.Delete(slices.Clone(w.nodes), victim, victim+1)

	repair := outage(w, victim)
	w.awaitOneCopy(waitLimit, healthy...)
	repair()
	w.awaitReady()
	w.awaitOneCopy(waitLimit, w.nodes...)

	time.Sleep(2 * time.Second) // a copy may still give way
	w.awaitOneCopy(0, w.nodes...)
	if n := total(healthy, ends); n > 0 {
		w.t.Errorf("the return of node %d has cancelled %d copies on the healthy nodes", victim, n)
	}
}

// Each node needs more time for its logins than its peers wait for a heartbeat.
func TestManyLoginsBreakNoLink(t *testing.T) {
	testutil.SkipUnlessFull(t) // it needs a minute of CPU time
	tasks := 24_000
	if testutil.Nightly() {
		tasks = 100_000
	}

	w := newWorld(t, 3, config{Tasks: tasks, Login: 2 * time.Millisecond})
	for range w.Hosts {
		w.add("GOMAXPROCS=1")
		defer w.nodes[len(w.nodes)-1].Kill() // each stop would make the other nodes repeat thousands of logins
	}
	w.awaitReady()
	began := time.Now()
	hasLostLink := func(n *program.Func[report]) bool { return strings.Contains(n.Log(), program.Disconnected) }
	testutil.Await(t, 10*time.Minute, "the start of all tasks", func() bool {
		return total(w.nodes, starts) > tasks || slices.ContainsFunc(w.nodes, hasLostLink)
	})
	if slices.ContainsFunc(w.nodes, hasLostLink) {
		t.Fatalf("a node has lost a link after %s", time.Since(began))
	}

	t.Logf("%d tasks have started in %s", tasks, time.Since(began))
	w.awaitOneCopy(waitLimit, w.nodes...)
	if n := total(w.nodes, ends); n > 0 {
		t.Errorf("%d copies were cancelled", n)
	}
}
