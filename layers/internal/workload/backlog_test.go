package workload_test

import (
	"context"
	"fmt"
	"net/http"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/web"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// keepBusy makes node 0 feed a handler or a subscriber of node 1 so that it's always a few messages behind.
func keepBusy(t *testing.T, c *clustertest.Cluster, isTopic bool) (stop func()) {
	t.Helper()
	from, to := c.Node(0).Mesh(), c.Node(1).Mesh()
	work := func(context.Context, mesh.Message) { time.Sleep(10 * time.Millisecond) }
	send := func() { _ = from.Send(t.Context(), to.Self(), "work", nil) }
	if isTopic {
		testutil.MustGet(to.Subscribe("work", mesh.Subscriber{Message: work}))
		send = func() { _ = from.Publish(t.Context(), "work", nil) }
	} else {
		testutil.Must(t, to.Handle("work", work))
	}

	ctx, cancel := context.WithCancel(t.Context())
	go func() {
		send()
		send()
		for ; ctx.Err() == nil; time.Sleep(10 * time.Millisecond) {
			send()
		}
	}()
	return func() { cancel(); time.Sleep(time.Second) }
}

func TestHandlerThatIsNeverIdleDelaysNoStop(t *testing.T) {
	for _, isTopic := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			c := clustertest.Start(t, 2, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
				testutil.MustGet(keyed.New(n.Supervisor, "unrelated", keyed.Options[int]{}))
			}})
			defer keepBusy(t, c, isTopic)()
			time.Sleep(time.Second)

			began := time.Now()
			testutil.Must(t, c.Node(1).Shutdown(t.Context()))
			if took := time.Since(began); took > time.Second/2 {
				t.Errorf("Shutdown took %s (topic: %t)", took, isTopic)
			}
		})
	}
}

// The platform kills node 1 while its stop waits for a slow handler. Another handler keeps fetching values back.
func TestKillDuringTheWaitForMessagesLosesNoValue(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const keys = 20
		var counts [2]*keyed.Map[int]
		increment := func(n *int) error { *n++; return nil }
		c := clustertest.Start(t, 2, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
			// Without a failover delay, no backup can hide a loss.
			counts[n.Index] = testutil.MustGet(keyed.New(n.Supervisor, "counts", keyed.Options[int]{FailoverDelay: -1}))
			testutil.Must(t, n.Mesh().Handle("slow", func(context.Context, mesh.Message) { time.Sleep(11 * time.Second) }))
			testutil.Must(t, n.Mesh().Handle("count", func(ctx context.Context, m mesh.Message) {
				_ = counts[n.Index].Do(ctx, string(m.Data), increment)
			}))
			n.Serve(&http.Server{Handler: http.NotFoundHandler()}, web.Options{Delay: 8 * time.Second})
		}})
		from, to := c.Node(0).Mesh(), c.Node(1).Mesh().Self()
		for i := range keys {
			testutil.Must(t, counts[0].Do(t.Context(), fmt.Sprint(i), increment))
		}
		testutil.Must(t, from.Send(t.Context(), to, "slow", nil))

		go func() { _ = c.Stop(1) }()
		time.Sleep(9 * time.Second)
		for i := range keys {
			testutil.Must(t, from.Send(t.Context(), to, "count", fmt.Append(nil, i)))
		}
		time.Sleep(time.Second)
		c.Crash(1)
		time.Sleep(time.Minute)

		for i := range keys {
			got := 0
			if _, err := counts[0].View(t.Context(), fmt.Sprint(i), func(n *int) { got = *n }); err != nil || got != 2 {
				t.Errorf("key %d has the value %d (%v), want 2", i, got, err)
			}
		}
	})
}

// Each update passes through three handlers (h) or subscribers (s) of node 1, and the last one calls Do.
func TestStopWaitsForWorkThatANodePassesToItself(t *testing.T) {
	for _, chain := range []string{"hhh", "shh", "hsh", "hhs", "sss"} {
		synctest.Test(t, func(t *testing.T) {
			const updates = 50
			var counts *keyed.Map[int]
			c := clustertest.Start(t, 2, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
				if m := testutil.MustGet(keyed.New(n.Supervisor, "counts", keyed.Options[int]{})); n.Index == 1 {
					counts = m
				}
			}})
			node := c.Node(1).Mesh()
			pass := func(ctx context.Context, from *mesh.Mesh, step int, key []byte) error {
				if chain[step] == 's' {
					return from.Publish(ctx, fmt.Sprint(step), key)
				}
				return from.Send(ctx, node.Self(), fmt.Sprint(step), key)
			}

			var applied atomic.Int64
			for step, kind := range chain {
				work := func(ctx context.Context, m mesh.Message) {
					time.Sleep(time.Duration(step+1) * 10 * time.Millisecond)
					if step < len(chain)-1 {
						_ = pass(ctx, node, step+1, m.Data)
					} else if counts.Do(ctx, string(m.Data), func(n *int) error { *n++; return nil }) == nil {
						applied.Add(1)
					}
				}
				if kind == 's' {
					testutil.MustGet(node.Subscribe(fmt.Sprint(step), mesh.Subscriber{Message: work}))
				} else {
					testutil.Must(t, node.Handle(fmt.Sprint(step), work))
				}
			}
			defer keepBusy(t, c, false)()
			time.Sleep(time.Second)

			for i := range updates {
				testutil.Must(t, pass(t.Context(), c.Node(0).Mesh(), 0, fmt.Append(nil, i)))
			}
			time.Sleep(time.Millisecond)
			began := time.Now()
			err := c.Stop(1)
			if took := time.Since(began); err != nil || applied.Load() != updates || took > 3*time.Second {
				t.Errorf("%s: the stop took %s (%v), and %d of %d updates were applied", chain, took, err, applied.Load(), updates)
			}
		})
	}
}
