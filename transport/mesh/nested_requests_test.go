package mesh_test

import (
	"context"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/test/long"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// A burst is requests that the nodes of a ring forward to their neighbours.
type burst struct {
	n, size int // requests per caller, and their bytes
	hops    int // how often each is forwarded
	others  int // further nodes that call each node of the ring
	config  mesh.Config
}

func (b burst) String() string {
	return fmt.Sprintf("%d of %d bytes, %d hops, %d others, %d at once", b.n, b.size, b.hops, b.others, b.config.MaxRequests)
}

func bursts() []burst {
	return []burst{
		{n: 100, size: mib, hops: 1},
		{n: 10, size: 16_000_000, hops: 1},
		{n: 1500, size: 65_000, hops: 1},
		{n: 20_000, size: 100, hops: 1},
		{n: 5, size: 1, hops: 3, config: mesh.Config{MaxRequests: 1}},
		// Here the budget for large requests runs out before any peer's credit does.
		{n: 4, size: 2 * mib, hops: 1, others: 2, config: mesh.Config{MaxMessage: 2 * mib, ReceiveLarge: 16 * mib}},
	}
}

// run sends the burst through a ring of two nodes, and counts the requests that were answered. onward
// returns the context of the next hop.
func (b burst) run(w *world, onward func(context.Context) context.Context) (answered int64) {
	ring := []*testnet.Mesh{w.b, w.listen(b.config)}
	w.must(ring[1].Connect(w.Context(), w.b.Self()))
	synctest.Wait()
	w.began = time.Now()

	var callers sync.WaitGroup
	var ok atomic.Int64
	ctx, data := w.within(time.Minute), make([]byte, b.size)
	for i, m := range ring {
		next := ring[1-i]
		m.Respond("s", func(ctx context.Context, msg mesh.Message) ([]byte, error) {
			if int(msg.Data[0]) == b.hops {
				return nil, nil
			}

			time.Sleep(time.Millisecond) // so the first hops take all that they can
			msg.Data[0]++
			_, err := m.Request(onward(ctx), next.Self(), "s", msg.Data)
			return nil, err
		})
	}
	for i, to := range ring {
		from := []*testnet.Mesh{ring[1-i]}
		for range b.others {
			from = append(from, w.join(to))
		}
		for n := range b.n * len(from) {
			callers.Go(func() {
				time.Sleep(time.Millisecond)
				if _, err := from[n%len(from)].Request(ctx, to.Self(), "s", data); err == nil {
					ok.Add(1)
				}
			})
		}
	}
	callers.Wait()
	return ok.Load()
}

func (b burst) total() int { return 2 * b.n * (1 + b.others) }

func TestForwardingWorksUnderABurst(t *testing.T) {
	long.Test(t)
	for _, b := range bursts() {
		t.Run(b.String(), func(t *testing.T) {
			run(t, b.config, func(w *world) {
				answered := b.run(w, func(ctx context.Context) context.Context { return ctx })
				w.want("answered", answered, b.total())
				w.wantElapsed(0, time.Second)
			})
		})
	}
}

// Responders that don't pass their context on wait for each other, but only until their deadlines.
func TestForwardingWithAnotherContextEndsAtItsDeadline(t *testing.T) {
	b := burst{n: 1, size: 1, hops: 1, config: mesh.Config{MaxRequests: 1}}
	run(t, b.config, func(w *world) {
		b.run(w, func(context.Context) context.Context { return w.within(20 * time.Second) })
		w.wantElapsed(20*time.Second, 21*time.Second)
	})
}

// Nodes that flood each other wait for their turns, however slow their responders are.
func TestMutualBurstsWait(t *testing.T) {
	run(t, mesh.Config{MaxRequests: 2}, func(w *world) {
		other := w.listen(mesh.Config{MaxRequests: 2})
		w.must(other.Connect(w.Context(), w.b.Self()))
		synctest.Wait()

		var callers sync.WaitGroup
		for from, to := range map[*testnet.Mesh]*testnet.Mesh{w.b: other, other: w.b} {
			to.Respond("s", func(context.Context, mesh.Message) ([]byte, error) {
				time.Sleep(time.Minute)
				return nil, nil
			})
			for range 20 {
				callers.Go(func() {
					_, err := from.Request(w.Context(), to.Self(), "s", nil)
					w.must(err)
				})
			}
		}
		callers.Wait()
	})
}
