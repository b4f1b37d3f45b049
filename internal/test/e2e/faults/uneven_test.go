//go:build linux

package faults_test

import (
	"flag"
	"fmt"
	"math/rand/v2"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/testnode"
)

// These tests heal a cut in one direction first, so that the kernel's late retransmissions arrive on a dead link.

var clusters = flag.Int("clusters", 1, "how many clusters each case has") //nolint:gochecknoglobals // a flag

func eachCluster(t *testing.T, name string, cfg testnode.Config, test func(*world)) {
	t.Helper()
	for i := range *clusters {
		t.Run(fmt.Sprint(name, " ", i), func(t *testing.T) {
			t.Parallel()
			w := newWorld(t, 3, cfg, "")
			for _, h := range w.Hosts {
				w.Pin(h) // ARP needs both directions
			}
			for i := range w.Hosts {
				w.Start(i)
				t.Cleanup(w.Nodes[i].Kill)          // a stop would wait for the cut
				time.Sleep(rand.N(time.Second / 2)) // so that the nodes' ticks differ
			}

			w.Await("its values", func(r testnode.Report) bool { return r.Values == testnode.ValuesPerNode }, w.All()...)
			time.Sleep(time.Second + rand.N(2*time.Second)) // so that cuts begin at any time between two pings
			test(w)
		})
	}
}

func TestHalfHealedCutRunsNoSingletonTwice(t *testing.T) {
	t.Parallel()
	for name, busy := range map[string]bool{"idle": false, "busy": true} {
		eachCluster(t, name, testnode.Config{Values: true, Job: true, MinMembers: 2, Chat: busy}, func(w *world) {
			holder := w.AwaitJob(0, 1, 2)
			w.Isolate(w.Hosts[holder])
			time.Sleep(5 * time.Second)
			w.HealOneWay(w.Hosts, w.Hosts[holder:holder+1])

			second := w.Nodes[w.AwaitJob((holder+1)%3, (holder+2)%3)].Report().LastRun()
			first := w.Await("the job's end", func(r testnode.Report) bool { return !r.RunsJob() }, holder).LastRun()
			if pause := second.Began.Sub(first.Ended); pause < 0 {
				w.T.Errorf("two copies have run for %s", -pause)
			} else {
				w.T.Log("the job has paused for", pause)
			}
		})
	}
}

func TestStopBesideAHalfHealedCutLosesNoValue(t *testing.T) {
	t.Parallel()
	eachCluster(t, "stop", testnode.Config{Values: true}, func(w *world) {
		w.Isolate(w.Hosts[0])
		began := time.Now()
		w.Nodes[1].Signal(testnode.StopSupervisor)
		time.Sleep(6 * time.Second)
		w.HealOneWay(w.Hosts[:1], w.Hosts)

		w.Nodes[1].Await(began.Add(w.Patience), "the end of its stop", func(r testnode.Report) bool { return r.Stopped })
		w.T.Log("the stop has taken", time.Since(began))
		hasAll := func(r testnode.Report) bool { return r.Values == 2*testnode.ValuesPerNode }
		w.Nodes[2].Await(time.Now().Add(5*time.Second), "the values of two nodes", hasAll)
	})
}
