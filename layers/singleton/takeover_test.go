package singleton_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/diagnostics"
	"github.com/libcluster-go/cluster/internal/layer"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// refuse resets the connections of node i with others, and refuses new ones until Heal.
func refuse(c *clustertest.Cluster, i int, others ...int) {
	for _, j := range others {
		a, b := c.Node(i).Mesh().Self().Host(), c.Node(j).Mesh().Self().Host()
		testnet.Of(c).Block(a, b, syscall.ECONNREFUSED)
		testnet.Of(c).Reset(a, b)
	}
}

func wantOutcomes(t *testing.T, n *clustertest.Node, want ...diagnostics.Outcome) {
	t.Helper()
	got := layer.CoreOf(n.Supervisor).Status().Failed
	if !slices.EqualFunc(got, want, func(v diagnostics.FailedMember, f diagnostics.Outcome) bool { return v.Outcome == f }) {
		t.Fatalf("node %d has the failed members %+v, want %v", n.Index, got, want)
	}
	if got := n.Status().Awaited; len(got) > 0 != slices.Contains(want, diagnostics.Awaited) {
		t.Fatalf("node %d awaits %v, want %v", n.Index, got, want)
	}
}

func TestShortRefusalsNeverRunASingletonTwice(t *testing.T) {
	for _, minMembers := range []int{1, 2} {
		for _, outage := range []time.Duration{0, 200 * time.Millisecond, 1500 * time.Millisecond} {
			t.Run(fmt.Sprint(minMembers, "/", outage), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					j := &job{t: t, minMembers: minMembers, cleanup: 100 * time.Millisecond}
					c := clustertest.Start(t, 3, clustertest.Options{Setup: j.setup})
					for round := range 6 {
						time.Sleep(1100 * time.Millisecond)
						i := round / 2
						refuse(c, i, (i+1)%3, (i+2)%3)
						time.Sleep(outage)
						c.Heal()
					}
					time.Sleep(4 * time.Second)
					j.wantOnOne()
					j.wantSmooth(6 * time.Second) // two outages in a row
				})
			})
		}
	}
}

func TestSingletonWaitsOnlyForItsOwnHolder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j, r := &job{t: t}, rank(3)
		c := clustertest.Start(t, 3, clustertest.Options{Setup: j.setup})
		time.Sleep(time.Second)
		c.Crash(r[0])
		c.Restart(r[1]) // so the best candidate has never met the holder

		run := func(ctx context.Context) error { <-ctx.Done(); return nil }
		go singleton.Run(t.Context(), c.Node(r[2]).Supervisor, singleton.Job{Name: "other", Run: run})
		time.Sleep(2500 * time.Millisecond)
		j.wantOn()
		wantOutcomes(t, c.Node(r[1]), diagnostics.Awaited)
		got := c.Node(r[1]).Status().Singletons
		if !strings.Contains(got[0].Problem, c.Node(r[0]).Mesh().Self().Addr()) || len(got[1].RunsOn) != 1 {
			t.Errorf("got %+v; want the job to name its holder, and the other singleton to run", got)
		}

		time.Sleep(time.Second)
		j.wantOnOne()
		wantOutcomes(t, c.Node(r[1]))
	})
}

func TestRestartEndsTheWaitForASingleton(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j, holder := &job{t: t}, rank(3)[0]
		c := clustertest.Start(t, 3, clustertest.Options{Setup: j.setup})
		time.Sleep(time.Second)
		c.Crash(holder)
		c.Restart(holder)
		time.Sleep(linkapi.MinTakeoverDelay / 2)
		j.wantOnOne()
	})
}

// A holder that is cut off may notice that a whole heartbeat after its peers.
func TestSlowHeartbeatNeverRunsASingletonTwice(t *testing.T) {
	for offset := time.Duration(0); offset < 10*time.Second; offset += 3 * time.Second {
		synctest.Test(t, func(t *testing.T) {
			j, r := &job{t: t, minMembers: 2}, rank(3)
			slow := mesh.Config{Heartbeat: 10 * time.Second, DownAfter: 30 * time.Second}
			c := clustertest.Start(t, 3, clustertest.Options{Mesh: slow, Setup: j.setup})
			holder := c.Node(r[0])
			testutil.Must(t, holder.Mesh().Handle("hello", func(context.Context, mesh.Message) {}))
			time.Sleep(time.Second + offset)

			// The holder now hears from its peers, which have last heard from it up to a heartbeat ago.
			for _, i := range r[1:] {
				testutil.Must(t, c.Node(i).Mesh().Send(t.Context(), holder.Mesh().Self(), "hello", nil))
			}
			synctest.Wait()
			c.Partition(r[:1], r[1:])
			time.Sleep(45 * time.Second)
			j.wantOn(r[1])
			j.wantSmooth(12 * time.Second)
		})
	}
}
