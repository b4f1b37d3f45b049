// This is the strategy of libcluster.md.

package guides_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/transport/mesh"
)

type addOnly struct{ cluster.Strategy }

func (s addOnly) Run(ctx context.Context, d cluster.Discovery) error {
	report := d.Report
	d.Report = func(a cluster.Answer) {
		a.Complete = false
		report(a)
	}
	return s.Strategy.Run(ctx, d)
}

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
					cluster.WithMesh(network.Host(ip, mesh.Config{})), quiet())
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
