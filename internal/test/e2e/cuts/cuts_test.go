//go:build linux

// Package cuts_test cuts one host off in each way that we know, for longer than the kernel's timers. What a kernel reports
// about such a connection can look like a crash, which no simulated network shows.
//
// The clusters mostly wait, so they run side by side. Cuts that begin with resets are left out, because they can't be told
// from a crash.
package cuts_test

import (
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/program"
	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/testnode"
)

const (
	keys     = 6
	patience = 90 * time.Second
)

func TestMain(m *testing.M) {
	testnode.Main(nil)
	program.Main(runProxy)
	testutil.Main(m, 32)
}

// A shape is a kind of cluster.
type shape struct {
	name  string
	size  int
	lease bool
}

func shapes() []shape {
	return []shape{{"three nodes", 3, false}, {"a pair", 2, false}, {"a pair with a lease", 2, true}}
}

func TestCuts(t *testing.T) {
	t.Parallel()
	for i, c := range cuts() {
		for j, s := range shapes() {
			t.Run(c.name+"/"+s.name, func(t *testing.T) {
				heal := healAtOnce
				if c.onlyInFull {
					testutil.SkipUnlessFull(t)
				}
				if testutil.Full() && !c.needsCleanHeal {
					heal = []healing{healAtOnce, healOneWayFirst, healAfterFlapping}[(i+j)%3]
				}
				t.Parallel()
				newWorld(t, s, c).survive(time.Minute, c.do, func(w *world) { heal(w, c.undo) })
			})
		}
	}
}

// A pair without a lease has two leaders after five minutes, because both halves are equal.
func TestACutOfSixMinutes(t *testing.T) {
	testutil.SkipUnlessFull(t)
	t.Parallel()
	for _, s := range []shape{shapes()[0], shapes()[2]} {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			c := cuts()[0]
			newWorld(t, s, c).survive(6*time.Minute, c.do, c.undo)
		})
	}
}

// A world is one cluster. Its last node is the victim, which leads until it's cut off and loses a tie by its address.
type world struct {
	t     *testing.T
	net   *hosts.Net // nil in Docker
	nodes []*testnode.Node
	proxy *program.Func[bool]

	store, victimsWay string // the lease's file, and the link through which the victim reaches it
}

func newWorld(t *testing.T, s shape, c cut) *world {
	t.Helper()
	w := &world{t: t, net: hosts.New(t, s.size)}
	if c.prepare != nil {
		c.prepare(w)
	}
	for i, cfg := range w.configs(s, w.net.Addresses()) {
		w.nodes = append(w.nodes, testnode.Start(t, w.net.Hosts[i], cfg))
	}
	return w
}

func (w *world) configs(s shape, addresses []string) (all []testnode.Config) {
	if s.lease {
		w.store = filepath.Join(w.t.TempDir(), "lease")
		w.victimsWay = w.store + ".link"
		testutil.Must(w.t, os.WriteFile(w.store, nil, 0o600))
		testutil.Must(w.t, os.Symlink(w.store, w.victimsWay))
	}

	all = slices.Repeat([]testnode.Config{{Hosts: addresses, Job: true, Counters: keys, Lease: w.store}}, s.size)
	victim := &all[s.size-1]
	victim.Priority, victim.LateBulk, victim.Lease = 1, true, w.victimsWay
	return all
}

func (w *world) victim() *testnode.Node { return w.nodes[len(w.nodes)-1] }

// survive holds a cut, and checks that one side works throughout and that no acknowledged write is lost.
func (w *world) survive(length time.Duration, cut, heal step) {
	w.t.Helper()
	defer w.kill()
	w.awaitWorking(w.nodes)
	time.Sleep(20 * time.Second) // until each node has a vote and has promised the lease

	watched := make(chan time.Duration)
	healed := make(chan struct{})
	go func() { watched <- w.longestSplit(healed) }()
	defer func() {
		close(healed)
		if split := <-watched; split > 5*time.Second { // the reports of a busy machine lag
			w.t.Errorf("both sides had the majority for %s", split.Round(time.Second))
		}
	}()

	ends := time.Now().Add(length)
	if w.store != "" {
		testutil.Must(w.t, os.Remove(w.victimsWay))
	}
	cut(w)
	time.Sleep(time.Until(ends))
	if !slices.ContainsFunc(w.nodes, func(n *testnode.Node) bool { return n.Report().RunsJob() }) {
		w.t.Error("no node leads")
	}

	heal(w)
	if w.store != "" {
		testutil.Must(w.t, os.Symlink(w.store, w.victimsWay))
	}
	w.awaitWorking(w.nodes)
	testnode.WantNoLostWrite(w.t, w.nodes)
}

// kill ends the nodes, because the last one's stop would fail for lack of a node to take its values.
func (w *world) kill() {
	for _, n := range w.nodes {
		n.Kill()
	}
}

// longestSplit returns the longest time for which the victim and the others were apart, and both in the majority.
func (w *world) longestSplit(until <-chan struct{}) (longest time.Duration) {
	for whole := time.Now(); ; {
		select {
		case <-until:
			return longest
		case <-time.After(250 * time.Millisecond):
		}

		victim, other := w.victim().Report(), w.nodes[0].Report()
		if victim.InMajority && other.InMajority && victim.Members == 1 && other.Members < len(w.nodes) {
			longest = max(longest, time.Since(whole))
		} else {
			whole = time.Now()
		}
	}
}

func (w *world) awaitWorking(nodes []*testnode.Node) {
	w.t.Helper()
	testnode.AwaitWorking(w.t, patience, nodes)
}
