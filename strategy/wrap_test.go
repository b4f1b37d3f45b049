// These tests run the code of ExampleStrategy_wrap.

package strategy_test

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// shrinking lists two nodes for a minute, and then only the first.
type shrinking struct{}

func (shrinking) Run(ctx context.Context, d cluster.Discovery) error {
	d.Report(cluster.Answer{Nodes: []cluster.Node{"10.0.0.1", "10.0.0.2"}, Complete: true})
	select {
	case <-time.After(time.Minute):
		d.Report(cluster.Answer{Nodes: []cluster.Node{"10.0.0.1"}, Complete: true})
	case <-ctx.Done():
	}
	<-ctx.Done()
	return nil
}

func TestWrappedStrategyRemovesNoNode(t *testing.T) {
	for source, want := range map[cluster.Strategy]int{shrinking{}: 1, addOnly{shrinking{}}: 2} {
		synctest.Test(t, func(t *testing.T) {
			network := clustertest.NewNetwork(t)
			start := func(ip string) *cluster.Supervisor {
				sup, err := cluster.Start([]cluster.Topology{{Name: "web", Strategy: source}},
					cluster.WithMesh(network.Host(ip, mesh.Config{})), cluster.WithLogger(slog.New(slog.DiscardHandler)))
				testutil.Must(t, err)
				t.Cleanup(sup.Stop)
				return sup
			}
			first := start("10.0.0.1")
			start("10.0.0.2")

			time.Sleep(15 * time.Minute) // longer than a hint lasts
			if got := first.Members().Len(); got != want {
				t.Errorf("%T leaves %d members, want %d", source, got, want)
			}
		})
	}
}

func TestWrappedStrategyIsValidated(t *testing.T) {
	sup, err := cluster.Start([]cluster.Topology{{Name: "web", Strategy: addOnly{strategy.Poller{}}}},
		cluster.WithMesh(clustertest.NewNetwork(t).Host("10.0.0.1", mesh.Config{})))
	if err == nil {
		sup.Stop()
	}
	testutil.WantErrorText(t, err, "interval")
}

// On a host with several addresses, the mesh chooses the one that is in this list.
func TestWrappedStrategyListsItsNodesInAdvance(t *testing.T) {
	var wrapped strategy.Lister = addOnly{static.Strategy{Hosts: []string{"10.0.0.1:4370"}}}
	if nodes, err := wrapped.Nodes(); err != nil || !slices.Equal(nodes, []cluster.Node{"10.0.0.1:4370"}) {
		t.Errorf("got %v, %v; want the static list", nodes, err)
	}
}
