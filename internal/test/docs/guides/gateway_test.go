package guides_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/strategy/static"
)

// This follows the comment of cluster.NewMembers.
func TestGatewayFindsTheOwner(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		sup := clustertest.Start(t, 3, clustertest.Options{}).Node(0)
		var source static.Strategy
		for _, m := range sup.Members().All() {
			source.Hosts = append(source.Hosts, m.Node.Addr())
		}

		var current atomic.Value
		current.Store(cluster.Members{})
		update := func(nodes []cluster.Node) {
			all := make([]cluster.Member, len(nodes))
			for i, n := range nodes {
				all[i] = cluster.Member{Node: n, State: cluster.Ready}
			}
			current.Store(cluster.NewMembers(all))
		}
		ownerOf := func(key string) (cluster.Member, error) { return current.Load().(cluster.Members).Owner(key) }
		if owner, err := ownerOf("early"); err == nil {
			t.Errorf("before the first list, the owner is %s; want an error", owner.Node)
		}

		go cluster.WatchNodes(t.Context(), source, update, quiet())
		time.Sleep(time.Second)
		for i := range 20 {
			got, err := ownerOf(fmt.Sprint(i))
			if want, _ := sup.Owner(fmt.Sprint(i)); err != nil || got.Node != want.Node {
				t.Errorf("the owner of %d is %s (%v); want %s", i, got.Node, err, want.Node)
			}
		}
	})
}
