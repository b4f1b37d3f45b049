package cluster_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// All nodes need their peers before they can become ready, so no node can wait for a ready one.
func TestWaitMembersOfZeroEndsInAColdStartOfHeldBackNodes(t *testing.T) {
	inFleet(t, 3, func(f *fleet) {
		for _, n := range f.instances {
			n.sup.SetReady(false)
		}
		sup := f.node(1).sup
		testutil.WantError(f, sup.WaitMembers(testutil.Within(f, time.Second), 0), context.DeadlineExceeded)

		f.tell(list(node1, node2, node3), 1, 2, 3)
		testutil.Must(f, sup.WaitMembers(testutil.Within(f, time.Second), 0))
		f.wantLinks("after the wait", 2, 2, 2)
		testutil.WantError(f, sup.WaitMembers(testutil.Within(f, time.Minute), 1), context.DeadlineExceeded)
	})
}

func TestHeldBackJobCanPublishAfterWaitMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const job = 3
		var got atomic.Int64
		c := clustertest.Start(t, 4, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
			if n.Index == job {
				n.SetReady(false)
				return
			}
			_, err := n.Mesh().Subscribe("prices", mesh.Subscriber{Message: func(context.Context, mesh.Message) { got.Add(1) }})
			testutil.Must(t, err)
		}})

		// The job's first links are up immediately, but the one with node 2 takes three seconds.
		testutil.Must(t, c.Stop(job))
		c.Cut(job, 2)
		time.AfterFunc(3*time.Second, c.Heal)
		sup := c.Restart(job)

		soon, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		err := sup.WaitMembers(soon, 1)
		if !errors.Is(err, context.DeadlineExceeded) || !testutil.Has(err.Error(), "joined") {
			t.Errorf("while a dial is running, WaitMembers returns %v", err)
		}

		testutil.Must(t, sup.WaitMembers(t.Context(), 1))
		testutil.Must(t, sup.Mesh().Publish(t.Context(), "prices", nil))
		testutil.Must(t, c.Stop(job))
		if time.Sleep(time.Second); got.Load() != 3 {
			t.Errorf("%d of 3 nodes have got the message", got.Load())
		}
	})
}
