package clustertest_test

import (
	"testing"
	"testing/synctest"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy/gossip"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestPrintingShowsNoSecret(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		secret := mesh.NewSecret()
		options := clustertest.Options{Mesh: mesh.Config{Secrets: []string{secret}}}
		c := clustertest.Start(t, 1, options)
		n := c.Node(0)
		n.Stop()

		unstarted := testutil.MustGet(cluster.New([]cluster.Topology{{Name: "lan", Strategy: gossip.Strategy{Secrets: []string{secret}}}},
			cluster.WithMesh(clustertest.NewNetwork(t).Host("10.0.0.1", options.Mesh))))
		unstarted.Stop()
		synctest.Wait()

		testutil.WantHidden(t, secret, &options)
		testutil.WantHidden(t, secret, new(cluster.WithMesh(options.Mesh)))
		testutil.WantHidden(t, secret, c)
		testutil.WantHidden(t, secret, n)
		testutil.WantHidden(t, secret, n.Mesh())
		testutil.WantHidden(t, secret, n.Supervisor)
		testutil.WantHidden(t, secret, unstarted)
	})
}
