package singleton_test

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/inside"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// These tests measure the times in layers/docs/failures.md with default settings.

// atEachPhase runs a test with delays that cover the time between two pings.
func atEachPhase(t *testing.T, test func(t *testing.T, delay time.Duration)) {
	t.Helper()
	for delay := 5 * time.Second; delay < 8*time.Second; delay += 230 * time.Millisecond {
		t.Run(delay.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { test(t, delay) })
		})
	}
}

func TestKeysAndSingletonsLeaveASilentHost(t *testing.T) {
	atEachPhase(t, func(t *testing.T, delay time.Duration) {
		t.Helper()
		j := &job{t: t, minMembers: 2}
		c, r := clustertest.Start(t, 3, clustertest.Options{Setup: j.setup}), rank(3)
		time.Sleep(delay)
		j.wantOn(r[0])

		c.Partition(r[:1], r[1:])
		time.Sleep(11 * time.Second)
		for _, i := range r[1:] {
			wantStates(t, c.Node(i).Members(), "ready ready")
		}
		time.Sleep(3 * time.Second)
		j.wantOn(r[1])
	})
}

func TestSingletonLeavesACrashedNode(t *testing.T) {
	for minMembers, limit := range map[int]time.Duration{1: 3200 * time.Millisecond, 2: 12 * time.Second} {
		t.Run(fmt.Sprint("MinMembers ", minMembers), func(t *testing.T) {
			atEachPhase(t, func(t *testing.T, delay time.Duration) {
				t.Helper()
				j := &job{t: t, minMembers: minMembers}
				c, r := clustertest.Start(t, 3, clustertest.Options{Setup: j.setup}), rank(3)
				time.Sleep(delay)
				j.wantOn(r[0])

				c.Crash(r[0])
				time.Sleep(limit)
				j.wantOn(r[1])
			})
		})
	}
}

func TestWaitForAPromiseIsReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log, j := &buffer{}, &job{t: t, minMembers: 2}
		config := mesh.Config{DownAfter: 5 * time.Minute}
		c := clustertest.Start(t, 3, clustertest.Options{Setup: j.setup, Supervisor: log.options(), Mesh: config})
		r := rank(3)
		time.Sleep(time.Second)

		c.Crash(r[0])
		time.Sleep(4 * time.Minute)
		const want = "promise … 5m1s … DownAfter"
		for _, n := range c.Running() {
			if problem := n.Status().Singletons[0].Problem; !testutil.Has(problem, want) {
				t.Errorf("node %d reports %q, want %q", n.Index, problem, want)
			}
		}
		if !testutil.Has(log.String(), "WARN … name=job … "+want) {
			t.Errorf("the log lacks a warning with %q:\n%s", want, log)
		}

		time.Sleep(time.Minute + 2*time.Second)
		j.wantOn(r[1])
	})
}

func TestSilentPeerDelaysSingletonsAndDrainForElevenSeconds(t *testing.T) {
	atEachPhase(t, func(t *testing.T, delay time.Duration) {
		t.Helper()
		j := &job{t: t, minMembers: 2}
		c, r := clustertest.Start(t, 3, clustertest.Options{}), rank(3)
		time.Sleep(delay)

		c.PowerOff(r[2])
		j.setup(t.Context(), c.Node(r[0]))
		j.setup(t.Context(), c.Node(r[1]))
		time.Sleep(7 * time.Second)
		j.wantOn()

		ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
		defer cancel()
		testutil.Must(t, c.Node(r[1]).Drain(ctx))
		<-ctx.Done()
		j.wantOn(r[0])
	})
}

// Two nodes are the slowest to heal, because no third one reports either of them.
func TestPartitionOfTwoNodesHeals(t *testing.T) {
	atEachPhase(t, func(t *testing.T, delay time.Duration) {
		t.Helper()
		c := clustertest.Start(t, 2, clustertest.Options{})
		c.Cut(0, 1)
		time.Sleep(5*time.Minute + delay)
		wantStates(t, c.Node(0).Members(), "ready")

		c.Heal()
		time.Sleep(30 * time.Second)
		wantStates(t, c.Node(0).Members(), "ready ready")
	})
}

// The best node sees enough members through one link across, but not the node that runs the singleton.
func TestSingletonInAPartlyHealedPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := &job{t: t, minMembers: 3}
		c, r := clustertest.Start(t, 5, clustertest.Options{Setup: j.setup}), rank(5)
		c.Partition([]int{r[0], r[4]}, r[1:4])
		time.Sleep(time.Minute)

		from, to := c.Node(r[4]), c.Node(r[3])
		testnet.Of(c).Restore(from.Mesh().Self().Host(), to.Mesh().Self().Host())
		testutil.Must(t, inside.Control(from).Connect(t.Context(), to.Mesh().Self()))
		time.Sleep(10 * time.Minute)
		j.wantOn(r[1])
	})
}

func TestPausesOfASingletonThatPanics(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log strings.Builder
		logged := cluster.WithLogger(slog.New(slog.NewTextHandler(&log, nil)))
		c := clustertest.Start(t, 1, clustertest.Options{Supervisor: []cluster.Option{logged}})
		ctx, cancel := context.WithTimeout(t.Context(), 2*time.Minute)
		defer cancel()

		var pauses []time.Duration
		last := time.Now()
		testutil.Must(t, singleton.Run(ctx, c.Node(0).Supervisor, singleton.Job{Name: "job", Run: func(context.Context) error {
			pauses, last = append(pauses, time.Since(last)), time.Now()
			panic("boom")
		}}))
		testutil.Must(t, c.Stop(0))

		if got, want := fmt.Sprint(pauses[1:]), "[100ms 200ms 400ms 800ms 1.6s 3.2s 6.4s 12.8s 25.6s 30s 30s]"; got != want {
			t.Errorf("pauses: got %s, want %s", got, want)
		}
		if strings.Count(log.String(), "boom") != 1 || strings.Count(log.String(), "name=job") > 4 {
			t.Errorf("the panic isn't logged once:\n%s", &log)
		}
	})
}
