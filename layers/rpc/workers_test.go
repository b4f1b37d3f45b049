package rpc_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

func TestExampleWorkersGivesUpOnACutLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		roles := []string{"web", "web", "worker"} // node 1 keeps the worker a member
		c := clustertest.Start(t, 3, clustertest.Options{PerNode: func(i int, o *clustertest.Options) {
			o.Supervisor = append(o.Supervisor, cluster.WithRoles(roles[i]))
		}})
		testutil.Must(t, buyMethod().Serve(c.Node(2).Supervisor, sell))
		c.Cut(0, 2)
		time.Sleep(time.Minute)

		ctx := testutil.Within(t, time.Minute)
		_, err := buy(ctx, c.Node(0).Supervisor, Order{Item: "tea"})
		testutil.WantError(t, err, context.DeadlineExceeded)
		if ctx.Err() != nil {
			t.Error("the call has no deadline of its own")
		}
	})
}
