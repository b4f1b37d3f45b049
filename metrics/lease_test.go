package metrics_test

import (
	"context"
	"errors"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
)

// A lease accepts every write, or fails with its error.
type lease struct{ err error }

func (l lease) Swap(_ context.Context, _, _, next string) (string, error) { return next, l.err }

func TestLease(t *testing.T) {
	t.Parallel()
	leases := []cluster.Option{cluster.WithLease(lease{errors.New("access denied")}), cluster.WithLease(lease{}), cluster.WithLease(nil)}
	c := clustertest.Start(t, 3, clustertest.Options{PerNode: func(i int, o *clustertest.Options) { o.Supervisor = leases[i : i+1] }})

	scrape(t, serve(t, c.Node(0).Supervisor), []string{"cluster_lease_failing 1"})
	scrape(t, serve(t, c.Node(1).Supervisor), []string{"cluster_lease_failing 0"})
	if text := scrape(t, serve(t, c.Node(2).Supervisor), nil); strings.Contains(text, "cluster_lease") {
		t.Errorf("a node without a lease reports one:\n%s", text)
	}
}
