//go:build linux

// Package leader_test follows a singleton through crashes, outages and rollouts.
package leader_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/program"
	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/testnode"
)

func TestMain(m *testing.M) {
	testnode.Main(nil)
	program.Main(runProxy)
	program.Main(runScheduler)
	testutil.Main(m, 8)
}

type world struct{ *testnode.World }

func newWorld(t *testing.T, n, minMembers int) *world {
	t.Helper()
	w := &world{testnode.NewWorld(t, n, testnode.Config{Job: true, MinMembers: minMembers, Shutdown: true})}
	w.Patience = 2 * time.Minute
	return w
}

// awaitLeader waits until one of some nodes runs the singleton, and returns when that run began.
func (w *world) awaitLeader(nodes ...int) (began time.Time) {
	w.T.Helper()
	return w.Nodes[w.AwaitJob(nodes...)].Report().LastRun().Began
}

// startTrio starts three nodes with a singleton that needs two of them. Node 0 is the holder, and advertises address.
func (w *world) startTrio(address string) (holder testnode.Config) {
	w.T.Helper()
	w.Config.Hosts = append([]string{address}, w.Addresses()[1:3]...)
	holder = w.Config
	holder.Advertise, w.Config.Unready = address, true
	w.StartWith(0, holder)
	w.Start(1, 2)
	w.awaitLeader(0)

	w.Await("all links", func(r testnode.Report) bool { return len(r.Linked) == 2 }, 0, 1, 2)
	w.Nodes[1].Signal(testnode.GoAhead)
	w.Nodes[2].Signal(testnode.GoAhead)
	w.AwaitReady(3, 0, 1, 2)
	return holder
}

func TestRestartOfTheHolderEndsTheWait(t *testing.T) {
	t.Parallel()
	w := newWorld(t, 3, 2)
	holder := w.startTrio(w.Addresses()[0])

	killed := time.Now()
	w.Nodes[0].Kill()
	time.Sleep(time.Second)
	w.StartWith(0, holder)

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
	startStandby := func(w *world, holder testnode.Config) {
		w.StartWith(3, holder)
		w.Await("that it listens", func(r testnode.Report) bool { return r.Members > 0 }, 3)
	}

	for name, fault := range map[string]func(*world){
		"a firewall rejects its packets": func(w *world) {
			w.startTrio(w.Addresses()[0])
			w.Hosts[0].Shell(w.T, fmt.Sprintf(filter, "input", "meta l4proto tcp reject with tcp reset"))
		},
		"a proxy switches to a standby": func(w *world) {
			// The holder can't dial, so its links lead through the proxy.
			w.Hosts[0].Shell(w.T, fmt.Sprintf(filter, "output", "tcp dport 4370 drop"))
			proxy := program.StartFunc[bool](w.T, "the proxy", w.Hosts[4].Self(), backends{w.Addresses()[0], w.Addresses()[3]})
			startStandby(w, w.startTrio(w.Addresses()[4]))
			proxy.Signal(testnode.GoAhead)
			w.AwaitReady(3, 3)
		},
		"another host has its address": func(w *world) {
			address := w.Addresses()[0]
			startStandby(w, w.startTrio(address))
			mac := w.Hosts[3].Shell(w.T, "ip address add "+address+"/32 dev eth0; cat /sys/class/net/eth0/address")
			for _, peer := range w.Hosts[1:3] {
				peer.Shell(w.T, "ip neighbor replace "+address+" lladdr "+mac+" dev eth0 nud permanent")
			}
			w.AwaitReady(3, 3)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, 5, 2)
			fault(w)

			successors := []int{1, 2}
			if w.Nodes[3] != nil {
				successors = append(successors, 3)
			}
			w.awaitLeader(successors...)
			w.Await("the end of its run", func(r testnode.Report) bool { return !r.RunsJob() }, 0)
			w.WantNoOverlap()
			w.Nodes[0].Kill() // it has no peer to confirm a stop
		})
	}
}

func TestLeaderReturnsToThePreferredRegion(t *testing.T) {
	testutil.SkipUnlessFull(t) // the return takes a minute
	t.Parallel()
	w, preferred, others := newWorld(t, 5, 3), []int{0, 1}, []int{2, 3, 4}
	w.Config.Priority = 1
	w.Start(preferred...)
	w.AwaitReady(2, preferred...)
	w.Config.Priority = 0
	w.Start(others...)
	w.AwaitReady(5, 0, 1, 2, 3, 4)
	w.awaitLeader(preferred...)

	w.Isolate(w.Hosts[:2]...)
	cut := time.Now()
	away := w.awaitLeader(others...).Sub(cut)
	w.Await("that it is cut off", func(r testnode.Report) bool { return len(r.Linked) == 1 }, preferred...)

	w.Heal(w.Hosts...)
	healed := time.Now()
	back := w.awaitLeader(preferred...).Sub(healed)

	t.Logf("the singleton has left after %s, and has returned %s after the repair", away, back)
	if away > 15*time.Second || back < time.Minute || back > 75*time.Second {
		t.Error("want it to leave within 15 seconds, and to return soon after a minute")
	}
	w.Await("no run", func(r testnode.Report) bool { return !r.RunsJob() }, others...)
	w.WantNoOverlap()
}

// Node 3 makes the polls. It is never ready, so it gets none.
func TestLongPollsSurviveARollout(t *testing.T) {
	const polls = 100
	w, servers := newWorld(t, 4, 2), []int{0, 1, 2}
	w.Start(servers...)
	w.AwaitReady(3, servers...)
	caller := w.Config
	caller.Unready, caller.Polls = true, polls
	w.StartWith(3, caller)
	awaitPolls := func() {
		w.AwaitReady(3, 0, 1, 2, 3)
		testutil.Await(t, w.Patience, "that all polls wait", func() bool {
			caller := w.Nodes[3].Report()
			n := len(caller.PollErrors) + caller.Answered
			for _, i := range servers {
				n += w.Nodes[i].Report().Waiting
			}
			return n == 2*polls
		})
	}

	refused := 0
	for _, i := range servers {
		awaitPolls()
		began := time.Now()
		w.Nodes[i].Stop()
		took, r := time.Since(began), w.Nodes[i].Report()
		t.Logf("node %d has stopped in %s, and has passed on %d polls", i, took, r.Refused)
		if took > 2*time.Second {
			t.Error("want at most 2s, because a stop that waits for a poll takes 3s or more")
		}
		refused += r.Refused
		w.Start(i)
	}

	awaitPolls()
	for _, i := range servers {
		w.Nodes[i].Signal(testnode.GoAhead)
	}
	w.Await("the end of its polls", func(r testnode.Report) bool { return r.Answered+len(r.PollErrors) == 2*polls }, 3)
	if failed := w.Nodes[3].Report().PollErrors; len(failed) > 0 || refused < 2*polls {
		t.Errorf("the polls have moved %d times, and these have failed: %.500q", refused, fmt.Sprint(failed))
	}
	w.WantNoOverlap()
}
