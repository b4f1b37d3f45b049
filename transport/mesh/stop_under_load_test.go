package mesh_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// Four nodes send messages and requests of all sizes, give up on many, and stop at about the same time.
func TestAllNodesCloseUnderMixedTraffic(t *testing.T) {
	seeds := 3
	if os.Getenv("CLUSTER_FULL") != "" {
		seeds = 60
	}
	for seed := range seeds {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			run(t, mesh.Config{}, func(w *world) { closeUnderTraffic(w, uint64(seed)) })
		})
	}
}

func closeUnderTraffic(w *world, seed uint64) {
	var tr traffic
	for range 4 {
		m := w.listen(mesh.Config{ReceiveQueue: 128 * kib, MaxRequests: 2})
		m.Handle("s", func(context.Context, mesh.Message) { tr.handled.Add(1); time.Sleep(3 * time.Millisecond) })
		m.Respond("s", tr.respond)
		for _, other := range tr.nodes {
			w.must(m.Connect(w.Context(), other.Self()))
		}
		tr.nodes = append(tr.nodes, m)
	}
	w.net.Delay(time.Duration(seed%3) * time.Millisecond)

	var all sync.WaitGroup
	random := rand.New(rand.NewPCG(seed, 0))
	for _, m := range tr.nodes {
		for range 4 {
			own := rand.New(rand.NewPCG(seed, random.Uint64()))
			all.Go(func() { tr.send(w, m, own) })
		}
		lifetime := time.Duration(20+random.IntN(8)) * time.Millisecond
		all.Go(func() { time.Sleep(lifetime); w.must(m.Close()) })
	}
	all.Wait()

	w.wantElapsed(0, time.Second)
	w.want("handled", tr.handled.Load(), tr.accepted.Load())
	for id := range tr.notHandled.Range {
		_, started := tr.started.Load(id)
		w.want("a request that was NotHandled has started", started, false)
	}
}

type traffic struct {
	nodes               []*testnet.Mesh
	accepted, handled   atomic.Int64 // messages
	started, notHandled sync.Map     // requests, by their first 16 bytes
}

func (tr *traffic) respond(_ context.Context, msg mesh.Message) ([]byte, error) {
	tr.started.Store(string(msg.Data[:16]), true)
	time.Sleep(3 * time.Millisecond)
	return msg.Data, nil
}

func (tr *traffic) send(w *world, from *testnet.Mesh, random *rand.Rand) {
	sizes, buf := []int{16, 30 * kib, 80 * kib, 300 * kib}, make([]byte, 300*kib)
	for range 30 {
		time.Sleep(time.Millisecond)
		ctx := w.within(time.Duration(1+random.IntN(8)) * time.Millisecond)
		to := tr.nodes[random.IntN(len(tr.nodes))].Self()
		id, data := fmt.Sprintf("%016x", random.Uint64()), buf[:sizes[random.IntN(len(sizes))]]
		copy(data, id)

		if random.IntN(2) == 0 {
			if _, err := from.Request(ctx, to, "s", data); mesh.NotHandled(err) {
				tr.notHandled.Store(id, true)
			}
		} else if from.Send(ctx, to, "s", data) == nil {
			tr.accepted.Add(1)
		}
	}
}
