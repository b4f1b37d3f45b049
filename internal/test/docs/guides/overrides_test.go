// These tests follow "Bootstrapping" in docs/lifecycle.md.

package guides_test

import (
	"context"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	. "github.com/libcluster-go/cluster/internal/testkit/harness"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/tasks"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestOneEndsTheWaitForDeadHosts(t *testing.T) {
	for expect, wantReady := range map[int]bool{0: false, 1: true} {
		synctest.Test(t, func(t *testing.T) {
			c := clustertest.Start(t, 3, clustertest.Options{Supervisor: []cluster.Option{cluster.WithBootstrapExpect(expect)}})
			for i := range 3 {
				c.PowerOff(i)
			}

			if err := c.Restart(0).WaitReady(testutil.Within(t, time.Minute)); (err == nil) != wantReady {
				t.Errorf("with %d, got %v; want a ready node: %t", expect, err, wantReady)
			}
		})
	}
}

// This follows "A new node can't reach the cluster" in docs/failures.md, which needs no override.
func TestRestartedSurvivorWaitsOnlyWhileTheDeadHostIsListed(t *testing.T) {
	for isListed, want := range map[bool]time.Duration{true: 5 * time.Minute, false: 0} {
		synctest.Test(t, func(t *testing.T) {
			network, hosts := clustertest.NewNetwork(t), []string{"10.0.0.1"}
			network.Cut("10.0.0.1", "10.0.0.2")
			if isListed {
				hosts = append(hosts, "10.0.0.2")
			}

			began := time.Now()
			sup, err := cluster.Start([]cluster.Topology{{Name: "web", Strategy: static.Strategy{Hosts: hosts}}},
				cluster.WithMesh(network.Host("10.0.0.1", mesh.Config{})), Quiet())
			testutil.Must(t, err)
			defer sup.Stop()
			testutil.Must(t, sup.WaitReady(testutil.Within(t, time.Hour)))
			if got := time.Since(began).Truncate(time.Minute); got != want {
				t.Errorf("with the hosts %v, the node was ready after %s, want %s", hosts, got, want)
			}
		})
	}
}

// Discovery lists only the node itself, as in a bad release, or only healthy nodes, of which a cold start has none.
func TestTwoStallsNodesThatSeeNoOthers(t *testing.T) {
	for name, answer := range map[string]func(self cluster.Node) cluster.Answer{
		"only itself": func(self cluster.Node) cluster.Answer {
			return cluster.Answer{Nodes: []cluster.Node{self}, Complete: true}
		},
		"only healthy nodes": func(cluster.Node) cluster.Answer { return cluster.Answer{HidesUnready: true} },
	} {
		for expect, wantReady := range map[int]bool{0: true, 2: false} {
			synctest.Test(t, func(t *testing.T) {
				nodes := strategy.Poller{
					Interval: 5 * time.Second,
					Lookup:   func(_ context.Context, d cluster.Discovery) cluster.Answer { return answer(d.Self()) },
				}
				sup, err := cluster.Start([]cluster.Topology{{Name: "web", Strategy: nodes}}, quiet(),
					cluster.WithMesh(clustertest.NewNetwork(t).Host("10.0.0.1", mesh.Config{})), cluster.WithBootstrapExpect(expect))
				testutil.Must(t, err)
				defer sup.Stop()

				if err := sup.WaitReady(testutil.Within(t, 10*time.Minute)); (err == nil) != wantReady {
					t.Errorf("%s, with %d: got %v; want a ready node: %t", name, expect, err, wantReady)
				}
			})
		}
	}
}

// A firewall keeps a release from the three old nodes. By default, it stalls unless it outnumbers them. The price of an
// override is that it stalls only while it has fewer nodes than that number.
func TestBadReleaseStallsBelowTheExpectedNumber(t *testing.T) {
	for _, tt := range []struct {
		expect, bad int
		stalls      bool
	}{{0, 1, true}, {0, 3, true}, {0, 4, false}, {2, 1, true}, {2, 2, false}, {3, 2, true}} {
		withFleet(t, func(f *fleet) {
			old := f.ScaleUp(3, Release{Expect: tt.expect})
			f.fill()
			f.cutOff(old...)

			var bad []*Instance
			for range tt.bad {
				bad = append(bad, f.Deploy(1, Release{Expect: tt.expect})[0])
			}
			if stalls := !slices.ContainsFunc(bad, f.becomesReady); stalls != tt.stalls {
				f.Errorf("%d bad nodes that expect %d stall: %t, want %t", tt.bad, tt.expect, stalls, tt.stalls)
			}
			if tt.stalls {
				f.Remove(bad...) // the rollback
				f.wantNoHarm()
			}
		})
	}
}

// The nodes start too far apart for a group to wait for them, so only an override keeps the first node from taking
// every task.
func TestBootstrapExpectSpreadsTasksFromTheStart(t *testing.T) {
	const nodes, mailboxes = 3, 600
	rows := map[string]int{}
	for i := range mailboxes {
		rows[fmt.Sprint(i)] = i
	}
	group := tasks.Group[int]{
		Name: "mailboxes",
		List: func(context.Context, []string) (map[string]int, error) { return rows, nil },
		Run:  func(ctx context.Context, _ string, _ int) error { <-ctx.Done(); return nil },
	}

	for expect, wantBusy := range map[int]int{1: 1, nodes: nodes} {
		t.Run(fmt.Sprint("expect ", expect), func(t *testing.T) {
			withFleet(t, func(f *fleet) {
				for range nodes {
					f.Deploy(1, Release{Expect: expect, Setup: func(sup *cluster.Supervisor) {
						testutil.Must(f.T, tasks.Start(f.Context(), sup, group))
					}})
					time.Sleep(15 * time.Second)
				}

				busy := 0
				for _, p := range f.Pods() {
					if p.Sup.Status().TaskGroups[0].Local > mailboxes/nodes/2 {
						busy++
					}
				}
				if busy != wantBusy {
					f.Errorf("%d nodes run tasks, want %d", busy, wantBusy)
				}
			})
		})
	}
}
