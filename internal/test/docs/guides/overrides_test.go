// These tests follow "Bootstrapping" in docs/lifecycle.md.

package guides_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy"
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
