//go:build linux

package leader_test

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/program"
)

// waitLimit limits each wait. It is generous, so that a failing test can report the actual time.
const waitLimit = 2 * time.Minute

// A world has at most one process on each of its hosts.
type world struct {
	*hosts.Net
	t       *testing.T
	nodes   []*program.Func[report] // the latest process of each host
	started []*program.Func[report]
}

func newWorld(t *testing.T, n int) *world {
	t.Helper()
	return &world{Net: hosts.New(t, n), t: t, nodes: make([]*program.Func[report], n)}
}

func (w *world) start(i int, cfg config) {
	w.t.Helper()
	cmd := w.Hosts[i].Self("LIBCLUSTER_SECRET=the secret of these tests")
	w.nodes[i] = program.StartFunc[report](w.t, w.Addresses()[i], cmd, cfg)
	w.started = append(w.started, w.nodes[i])
}

// await waits until each of some nodes has met a condition.
func (w *world) await(what string, met func(report) bool, nodes ...int) {
	w.t.Helper()
	for _, i := range nodes {
		w.nodes[i].Await(time.Now().Add(waitLimit), what, met)
	}
}

func (w *world) awaitReady(members int, nodes ...int) {
	w.t.Helper()
	w.await(fmt.Sprint(members, " ready members"), func(r report) bool { return r.Ready == members }, nodes...)
}

// awaitLeader waits until one of some nodes runs the singleton, and returns when that run began.
func (w *world) awaitLeader(nodes ...int) (began time.Time) {
	w.t.Helper()
	testutil.Await(w.t, waitLimit, fmt.Sprint("the singleton on one of the nodes ", nodes), func() bool {
		for _, i := range nodes {
			if r := w.nodes[i].Report(); r.running() {
				began = r.Runs[len(r.Runs)-1].Began
			}
		}
		return !began.IsZero()
	})
	return began
}

// wantNoOverlap checks that each run has ended before the next began.
func (w *world) wantNoOverlap() {
	w.t.Helper()
	var runs []run
	for _, n := range w.started {
		runs = append(runs, n.Report().Runs...)
	}
	slices.SortFunc(runs, func(a, b run) int { return a.Began.Compare(b.Began) })

	for i, next := range runs[1:] {
		if ended := runs[i].Ended; ended.IsZero() || ended.After(next.Began) {
			w.t.Errorf("a run has begun at %s, beside the run %+v", next.Began, runs[i])
		}
	}
}

// startTrio starts three nodes with a singleton that needs two of them. Node 0 is the holder, and advertises address.
func (w *world) startTrio(address string) (holder config) {
	w.t.Helper()
	list := append([]string{address}, w.Addresses()[1:3]...)
	holder = config{Hosts: list, Advertise: address, MinMembers: 2}
	w.start(0, holder)
	w.start(1, config{Hosts: list, MinMembers: 2, Unready: true})
	w.start(2, config{Hosts: list, MinMembers: 2, Unready: true})
	w.awaitLeader(0)

	w.await("all links", func(r report) bool { return r.Linked == 3 }, 0, 1, 2)
	w.nodes[1].Signal(goAhead)
	w.nodes[2].Signal(goAhead)
	w.awaitReady(3, 0, 1, 2)
	return holder
}

func TestRestartOfTheHolderEndsTheWait(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3)
	holder := w.startTrio(w.Addresses()[0])

	killed := time.Now()
	w.nodes[0].Kill()
	time.Sleep(time.Second)
	w.start(0, holder)

	// The promises would last for at least 9 seconds. The limit leaves time for a busy machine to start a process.
	took := w.awaitLeader(0, 1, 2).Sub(killed)
	t.Logf("the singleton has paused for %s", took)
	if took > 6*time.Second {
		t.Error("want at most 6s")
	}
}

// In each case, the peers see two of the three signs of a restart, while the holder only hears nothing. Host 3 has a
// standby with the holder's address, if the case needs one.
func TestLivingHolderKeepsItsPromises(t *testing.T) {
	testutil.SkipUnlessFull(t) // it waits for the promises to end
	t.Parallel()
	const filter = "nft add table ip f; nft add chain ip f c '{ type filter hook %s priority 0; }'; " +
		"nft add rule ip f c %s"
	startStandby := func(w *world, holder config) {
		w.start(3, holder)
		w.nodes[3].Await(time.Now().Add(waitLimit), "that it listens", func(r report) bool { return r.Linked > 0 })
	}

	for name, fault := range map[string]func(*world){
		"a firewall rejects its packets": func(w *world) {
			w.startTrio(w.Addresses()[0])
			w.Hosts[0].Shell(w.t, fmt.Sprintf(filter, "input", "meta l4proto tcp reject with tcp reset"))
		},
		"a proxy switches to a standby": func(w *world) {
			// The holder can't dial, so its links lead through the proxy.
			w.Hosts[0].Shell(w.t, fmt.Sprintf(filter, "output", "tcp dport 4370 drop"))
			w.start(4, config{Backends: []string{w.Addresses()[0], w.Addresses()[3]}})
			startStandby(w, w.startTrio(w.Addresses()[4]))
			w.nodes[4].Signal(goAhead)
			w.awaitReady(3, 3)
		},
		"another host has its address": func(w *world) {
			address := w.Addresses()[0]
			startStandby(w, w.startTrio(address))
			mac := w.Hosts[3].Shell(w.t, "ip address add "+address+"/32 dev eth0; cat /sys/class/net/eth0/address")
			for _, peer := range w.Hosts[1:3] {
				peer.Shell(w.t, "ip neighbour replace "+address+" lladdr "+mac+" dev eth0 nud permanent")
			}
			w.awaitReady(3, 3)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, 5)
			fault(w)

			successors := []int{1, 2}
			if w.nodes[3] != nil {
				successors = append(successors, 3)
			}
			w.awaitLeader(successors...)
			w.await("the end of its run", func(r report) bool { return !r.running() }, 0)
			w.wantNoOverlap()
			w.nodes[0].Kill() // it has no peer to confirm a stop
		})
	}
}

func TestLeaderReturnsToThePreferredRegion(t *testing.T) {
	testutil.SkipUnlessFull(t) // the return takes a minute
	t.Parallel()
	w, preferred, others := newWorld(t, 5), []int{0, 1}, []int{2, 3, 4}
	for _, i := range preferred {
		w.start(i, config{Hosts: w.Addresses(), MinMembers: 3, Priority: 1})
	}
	w.awaitReady(2, preferred...)
	for _, i := range others {
		w.start(i, config{Hosts: w.Addresses(), MinMembers: 3})
	}
	w.awaitReady(5, 0, 1, 2, 3, 4)
	w.awaitLeader(preferred...)

	w.Isolate(w.Hosts[:2]...)
	cut := time.Now()
	away := w.awaitLeader(others...).Sub(cut)
	w.await("that it is cut off", func(r report) bool { return r.Linked == 2 }, preferred...)

	w.Heal(w.Hosts...)
	healed := time.Now()
	back := w.awaitLeader(preferred...).Sub(healed)

	t.Logf("the singleton has left after %s, and has returned %s after the repair", away, back)
	if away > 15*time.Second || back < time.Minute || back > 75*time.Second {
		t.Error("want it to leave within 15 seconds, and to return soon after a minute")
	}
	w.await("no run", func(r report) bool { return !r.running() }, others...)
	w.wantNoOverlap()
}

// Node 3 makes the polls. It is never ready, so it gets none.
func TestLongPollsSurviveARollout(t *testing.T) {
	const polls = 100
	w, servers := newWorld(t, 4), []int{0, 1, 2}
	server := config{Hosts: w.Addresses(), MinMembers: 2}
	for _, i := range servers {
		w.start(i, server)
	}
	w.awaitReady(3, servers...)
	w.start(3, config{Hosts: w.Addresses(), MinMembers: 2, Unready: true, Polls: polls})
	awaitPolls := func() {
		w.awaitReady(3, 0, 1, 2, 3)
		testutil.Await(t, waitLimit, "that all polls wait", func() bool {
			caller := w.nodes[3].Report()
			n := len(caller.Failed) + caller.Answered
			for _, i := range servers {
				n += w.nodes[i].Report().Waiting
			}
			return n == 2*polls
		})
	}

	refused := 0
	for _, i := range servers {
		awaitPolls()
		began := time.Now()
		w.nodes[i].Stop()
		took, r := time.Since(began), w.nodes[i].Report()
		t.Logf("node %d has stopped in %s, and has passed on %d polls", i, took, r.Refused)
		if took > 2*time.Second {
			t.Error("want at most 2s, because a stop that waits for a poll takes 3s or more")
		}
		refused += r.Refused
		w.start(i, server)
	}

	awaitPolls()
	for _, i := range servers {
		w.nodes[i].Signal(goAhead)
	}
	w.await("the end of its polls", func(r report) bool { return r.Answered+len(r.Failed) == 2*polls }, 3)
	if failed := w.nodes[3].Report().Failed; len(failed) > 0 || refused < 2*polls {
		t.Errorf("the polls have moved %d times, and these have failed: %.500q", refused, fmt.Sprint(failed))
	}
	w.wantNoOverlap()
}
