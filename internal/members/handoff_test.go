package members_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/layer"
	"github.com/libcluster-go/cluster/internal/testkit/inside"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// Nodes restart at random, also during their first handshakes, while links stall. Only node 0 stays.
func TestOrderlyChangesLeaveNobodyAwaited(t *testing.T) {
	seeds := testutil.Scale(uint64(2), 300)
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { restartAtRandom(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func restartAtRandom(t *testing.T, random *rand.Rand) {
	t.Helper()
	const nodes = 5
	pick := func(ms ...int) time.Duration { return time.Duration(ms[random.IntN(len(ms))]) * time.Millisecond }

	var tasks sync.WaitGroup
	t.Cleanup(tasks.Wait)
	c := clustertest.Start(t, nodes, clustertest.Options{Setup: func(ctx context.Context, n *clustertest.Node) {
		tasks.Go(func() { wantNoLastingWait(ctx, t, n) })
		tasks.Go(func() {
			if n.WaitReady(ctx) == nil {
				inside.Control(n).SetHolds("rooms", true) // until the mesh closes
			}
		})
	}})
	c.Delay(pick(1, 5, 20))

	for range 30 {
		n, other := c.Node(1+random.IntN(nodes-1)), c.Node(random.IntN(nodes))
		switch random.IntN(3) {
		case 0:
			a, b, stall := n.Mesh().Self().Host(), other.Mesh().Self().Host(), pick(50, 200)
			testnet.Of(c).Cut(a, b)
			tasks.Go(func() { time.Sleep(stall); testnet.Of(c).Restore(a, b) })
		case 1:
			inside.BeginStop(n.Supervisor)
		default:
			c.Restart(n.Index)
		}
		time.Sleep(pick(0, 3, 30, 140))
	}
	time.Sleep(5 * time.Second)
}

// wantNoLastingWait allows a node to await a member only while news of that member may be in flight.
func wantNoLastingWait(ctx context.Context, t *testing.T, n *clustertest.Node) {
	t.Helper()
	for ctx.Err() == nil {
		changed := layer.CoreOf(n.Supervisor).Members.Changed()
		for _, v := range rosterOf(n).Failed {
			if v.Holds() && (v.Replaced || time.Since(v.Since) > time.Second) {
				t.Errorf("node %d takes %s for lost since %s (replaced: %t)", n.Index, v.Node, time.Since(v.Since), v.Replaced)
				return
			}
		}

		select {
		case <-changed:
		case <-time.After(500 * time.Millisecond):
		case <-ctx.Done():
		}
	}
}
