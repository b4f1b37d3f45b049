package cluster_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/keyed"
	"github.com/libcluster-go/cluster/status"
)

// Each name is overwritten after the call that got it.
func TestCallersMayReuseTheirNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sup := clustertest.Start(t, 1, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
			testutil.Lend("room", func(s string) {
				testutil.Must(t, n.SetTopology(cluster.Topology{Name: s, Strategy: hosts{}}))
				_, err := keyed.New(n.Supervisor, s, keyed.Options[int]{})
				testutil.Must(t, err)
			})
		}}).Node(0)
		testutil.Must(t, sup.RemoveTopology("room"))
		if maps := sup.Status().Maps; len(maps) != 1 || maps[0].Name != "room" {
			t.Errorf("the maps are %+v; want room", maps)
		}

		var earlier status.Status
		testutil.Lend("room", func(s string) {
			ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
			defer cancel()
			testutil.Must(t, sup.RunSingleton(ctx, cluster.Singleton{Name: s, Run: func(ctx context.Context) error {
				time.Sleep(time.Second)
				earlier = sup.Status()
				<-ctx.Done()
				return nil
			}}))
		})
		if all := earlier.Singletons; len(all) != 1 || all[0].Name != "room" {
			t.Errorf("the singletons were %+v; want room", all)
		}
	})
}

func TestCallersMayReuseTheirOwnAddress(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sup, err := cluster.Start([]cluster.Topology{new(functions).topology("first", hosts{})}, quiet())
		testutil.Must(t, err)
		defer sup.Stop()

		topology := new(functions).topology("web", hosts{"a:1", "self:1"})
		testutil.Lend("self:1", func(s string) {
			topology.Self = cluster.Node(s)
			testutil.Must(t, sup.SetTopology(topology))
		})
		time.Sleep(time.Minute)
		if self := sup.Members().Self().Node; self != "self:1" {
			t.Errorf("this node is %q; want self:1", self)
		}
	})
}
