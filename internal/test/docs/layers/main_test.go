// Package layers_test runs the code and follows the advice in the layers' guides. `.ci/run docs` checks that the guides
// show exactly this code.
package layers_test

import (
	"slices"
	"testing"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

func TestMain(m *testing.M) {
	testutil.ClearEnv()
	m.Run()
}

func ownerOf(t *testing.T, c *clustertest.Cluster, key string) int {
	t.Helper()
	return slices.IndexFunc(c.Running(), func(n *clustertest.Node) bool {
		owner, err := n.Owner(key)
		return err == nil && owner.Self
	})
}
