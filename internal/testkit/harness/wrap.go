package harness

import (
	"context"
	"testing"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// A Connect that only calls the mesh must behave exactly like no Connect. With CLUSTER_WRAP=1, the functions in this
// file give every topology on the mesh such a wrapper, so that any scenario can check that.

// Wrap returns t with a pass-through Connect if [testutil.Wrap] is true and t has no Connect of its own.
func Wrap(t cluster.Topology) cluster.Topology {
	if testutil.Wrap() && t.Connect == nil {
		t.Connect = func(ctx context.Context, n cluster.Node) error { return mesh.FromContext(ctx).Connect(ctx, n) }
	}
	return t
}

// OneTopology returns a list with one topology, which has been passed through [Wrap].
func OneTopology(name string, s cluster.Strategy) []cluster.Topology {
	return []cluster.Topology{Wrap(cluster.Topology{Name: name, Strategy: s})}
}

// StartCluster is [clustertest.Start], but passes each node's topology through [Wrap].
func StartCluster(tb testing.TB, n int, o clustertest.Options) *clustertest.Cluster {
	tb.Helper()
	if !testutil.Wrap() {
		return clustertest.Start(tb, n, o)
	}

	setup := o.Setup
	o.Setup = func(ctx context.Context, node *clustertest.Node) {
		// Like clustertest, list all nodes that exist so far.
		n = max(n, node.Index+1)
		var hosts Hosts
		for i := range n {
			hosts = append(hosts, cluster.Node(IP(i+1)))
		}
		testutil.Must(tb, node.SetTopology(Wrap(cluster.Topology{Name: "clustertest", Strategy: hosts})))

		if setup != nil {
			setup(ctx, node)
		}
	}
	return clustertest.Start(tb, n, o)
}
