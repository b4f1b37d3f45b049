//go:build linux

package faults_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// These tests heal a cut in one direction first, so that the kernel's late retransmissions arrive on a dead link.

var clusters = flag.Int("clusters", 1, "how many clusters each case has") //nolint:gochecknoglobals // a flag

func eachCluster(t *testing.T, name string, cfg config, test func(*world)) {
	t.Helper()
	for i := range *clusters {
		t.Run(fmt.Sprint(name, " ", i), func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, 3, cfg, "")
			for _, h := range w.Hosts {
				w.Pin(h) // ARP needs both directions
			}
			for i := range w.Hosts {
				w.start(i)
				t.Cleanup(w.nodes[i].Kill)          // a stop would wait for the cut
				time.Sleep(rand.N(time.Second / 2)) // so that the nodes' ticks differ
			}

			w.awaitAll("its values", func(r report) bool { return r.Values == valuesPerNode })
			time.Sleep(time.Second + rand.N(2*time.Second)) // so that cuts begin at any time between two pings
			test(w)
		})
	}
}

// awaitHolder returns a node that runs the job, other than except.
func (w *world) awaitHolder(except int) (holder int) {
	w.t.Helper()
	testutil.Await(w.t, waitLimit, "the job's start", func() bool {
		for holder = range w.nodes {
			if holder != except && w.nodes[holder].Report().running() {
				return true
			}
		}
		return false
	})
	return holder
}

func TestHalfHealedCutRunsNoSingletonTwice(t *testing.T) {
	t.Parallel()
	for name, busy := range map[string]bool{"idle": false, "busy": true} {
		eachCluster(t, name, config{Values: true, Job: true, Chat: busy}, func(w *world) {
			holder := w.awaitHolder(-1)
			w.Isolate(w.Hosts[holder])
			time.Sleep(5 * time.Second)
			w.HealOneWay(w.Hosts, w.Hosts[holder:holder+1])

			second := w.nodes[w.awaitHolder(holder)].Report().lastRun()
			first := w.await(holder, "the job's end", func(r report) bool { return !r.running() }).lastRun()
			if pause := second.Began.Sub(first.Ended); pause < 0 {
				w.t.Errorf("two copies have run for %s", -pause)
			} else {
				w.t.Log("the job has paused for", pause)
			}
		})
	}
}

func TestStopBesideAHalfHealedCutLosesNoValue(t *testing.T) {
	t.Parallel()
	eachCluster(t, "stop", config{Values: true}, func(w *world) {
		w.Isolate(w.Hosts[0])
		began := time.Now()
		w.nodes[1].Signal(stopSignal)
		time.Sleep(6 * time.Second)
		w.HealOneWay(w.Hosts[:1], w.Hosts)

		w.nodes[1].Await(began.Add(waitLimit), "the end of its stop", func(r report) bool { return r.Stopped })
		w.t.Log("the stop has taken", time.Since(began))
		hasAll := func(r report) bool { return r.Values == 2*valuesPerNode }
		w.nodes[2].Await(time.Now().Add(5*time.Second), "the values of two nodes", hasAll)
	})
}
