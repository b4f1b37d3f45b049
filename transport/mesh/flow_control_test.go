package mesh_test

import (
	"context"
	"errors"
	"fmt"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestFloodsLoseNothing(t *testing.T) {
	for _, tt := range []struct {
		n, size int
		work    time.Duration
	}{
		{5000, kib, 20 * time.Microsecond},
		{20_000, 8, time.Microsecond},
		{70, 16 * kib, 9 * time.Second}, // slow, but not stuck
		{20, 100 * kib, time.Second},
		{3, 2 * mib, 200 * time.Millisecond},
	} {
		t.Run(fmt.Sprint(tt), func(t *testing.T) {
			runBoth(t, mesh.Config{}, func(w *world) {
				handled := w.count(w.b, tt.work)
				w.send(w.a, w.b, tt.n, tt.size)
				if behind := (tt.n - int(handled.Load())) * tt.size; behind > mib+2*tt.size {
					w.Errorf("the handler is %d bytes behind", behind)
				}

				time.Sleep(time.Duration(tt.n+1) * tt.work)
				w.want("handled", handled.Load(), tt.n)
				w.want("Sent", w.a.Snapshot().Traffic.Sent, tt.n)
				w.want("Received", w.b.Snapshot().Traffic.Received, tt.n)
				w.want("waits are counted", w.a.Snapshot().Traffic.Waits > 0, true)
			})
		})
	}
}

func TestPausedReceiverLosesNothing(t *testing.T) {
	run(t, mesh.Config{}, func(w *world) {
		handled := w.count(w.b, time.Millisecond)
		time.AfterFunc(10*time.Millisecond, w.cut)
		time.AfterFunc(5*time.Second, w.net.Heal)
		w.send(w.a, w.b, 400, 10*kib)
		time.Sleep(time.Second)
		w.want("handled", handled.Load(), 400)
	})
}

func TestStuckHandlerDelaysNothingElse(t *testing.T) {
	runBoth(t, mesh.Config{}, func(w *world) {
		w.b.Handle("stuck", stuck)
		w.b.Respond("stuck", echo)
		handled := w.count(w.b, 0)
		w.fill(w.a, "stuck", 16*kib)

		w.send(w.a, w.b, 100, 16*kib)
		w.must(w.ask(w.Context(), "stuck", 2*mib))
		synctest.Wait()
		w.want("handled", handled.Load(), 100)
		w.wantElapsed(time.Second, time.Second)

		time.Sleep(time.Minute)
		w.want("peers", len(w.b.Snapshot().Links), 1)
	})
}

func TestSendFailsWithoutProgress(t *testing.T) {
	runBoth(t, mesh.Config{}, func(w *world) {
		w.b.Handle("s", func(context.Context, mesh.Message) { time.Sleep(time.Minute - time.Since(w.began)) })

		// If fill gave up exactly at a tick of the mesh, that tick might find no sender waiting.
		time.Sleep(100 * time.Millisecond)
		w.fill(w.a, "s", 16*kib)
		for range 3 { // only the first waits
			w.wantError(w.a.Send(w.Context(), w.b.Self(), "s", nil), mesh.ErrStalled)
			w.wantElapsed(downAfter, downAfter+time.Second)
		}
		w.want("Unsent", w.a.Snapshot().Traffic.Unsent, 4)

		time.Sleep(time.Minute)
		w.send(w.a, w.b, 100, 16*kib)
	})
}

func TestCycleOfHandlersEnds(t *testing.T) {
	run(t, mesh.Config{}, func(w *world) {
		var done, failed atomic.Int64
		forward := func(m *testnet.Mesh, data []byte) {
			if err := m.Send(w.Context(), m.Snapshot().Links[0].Node, "s", data); err != nil {
				w.wantError(err, mesh.ErrStalled)
				failed.Add(1)
			}
		}
		for _, m := range []*testnet.Mesh{w.a, w.b} {
			m.Handle("s", func(_ context.Context, msg mesh.Message) {
				if msg.Data[0] == 1 {
					done.Add(1)
					return
				}
				msg.Data[0] = 1
				time.Sleep(time.Millisecond)
				forward(m, msg.Data)
			})
			time.AfterFunc(time.Second, func() {
				for range 200 {
					forward(m, make([]byte, 16*kib))
				}
			})
		}

		time.Sleep(5 * time.Minute)
		w.want("delivered or reported", done.Load()+failed.Load(), 400)
	})
}

func TestReconnectingDoesNotRefillTheWindow(t *testing.T) {
	run(t, mesh.Config{}, func(w *world) {
		var handled atomic.Int64
		w.b.Handle("s", func(_ context.Context, msg mesh.Message) {
			time.Sleep(time.Minute - time.Since(w.began))
			handled.Add(int64(len(msg.Data)))
		})
		accepted := 0
		for range 10 {
			accepted += w.fill(w.a, "s", 16*kib)
			w.must(w.a.Disconnect(w.Context(), w.b.Self()))
			synctest.Wait()
			w.must(w.a.Connect(w.Context(), w.b.Self()))
		}
		if accepted > 2*mib {
			w.Errorf("%d bytes wait for the handler", accepted)
		}

		time.Sleep(time.Minute)
		w.want("handled bytes", handled.Load(), accepted)
		w.must(w.a.Close()) // all credit has come back
	})
}

func TestWindowFollowsTheRoundTrip(t *testing.T) {
	run(t, mesh.Config{}, func(w *world) {
		w.net.Delay(50 * time.Millisecond) // the handshake has measured no delay
		w.b.Handle("s", stuck)
		for range 2 { // a longer round trip counts only after two pings
			w.fill(w.a, "s", 32*kib)
		}
		w.b.Handle("later", stuck)
		if window := w.fill(w.a, "later", 32*kib); window < 8*mib || window > 16*mib {
			w.Errorf("%d bytes may be in flight", window)
		}
	})
}

func TestReceiveQueueIsTheWindow(t *testing.T) {
	run(t, mesh.Config{ReceiveQueue: 10 * (kib + 64)}, func(w *world) {
		w.net.Delay(50 * time.Millisecond)
		w.b.Handle("s", stuck)
		w.want("accepted, including the one being handled", w.fill(w.a, "s", kib), 11*kib)
	})
}

func TestNoCreditLeaks(t *testing.T) {
	run(t, mesh.Config{}, func(w *world) {
		w.send(w.a, w.b, 100, 32*kib)
		for i := range 3000 {
			w.must(w.a.Send(w.Context(), w.b.Self(), fmt.Sprint(i), nil))
		}
		synctest.Wait()
		w.want("Unhandled", w.b.Snapshot().Traffic.Unhandled, 3100)

		w.b.Handle("s", func(context.Context, mesh.Message) { panic("test panic") })
		w.send(w.a, w.b, 100, 32*kib)
		w.net.Bandwidth(mib)
		w.wantError(w.a.Send(w.within(time.Second), w.b.Self(), "s", make([]byte, 4*mib)), context.DeadlineExceeded)
		w.must(w.a.Close())
	})
}

func TestBroadcastWaitsAndNamesAStuckPeer(t *testing.T) {
	run(t, mesh.Config{}, func(w *world) {
		other := w.join(w.a)
		w.b.Handle("s", stuck)
		failed := int64(0)
		for range 100 {
			if e, ok := errors.AsType[*mesh.NodeError](w.a.Broadcast(w.Context(), "s", make([]byte, 16*kib))); ok {
				w.want("failed peer", e.Node, w.b.Self())
				failed++
			}
		}

		synctest.Wait()
		w.wantElapsed(downAfter, downAfter+time.Second)
		w.want("at the other peer", other.Snapshot().Traffic.Received, 100)
		w.want("at the stuck peer", w.b.Snapshot().Traffic.Received, 100-failed)
	})
}

func TestHandleTakesConstantTime(t *testing.T) {
	run(t, mesh.Config{}, func(w *world) {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		for i := range 10_000 {
			w.b.Handle(fmt.Sprint(i), stuck)
		}
		runtime.ReadMemStats(&after)
		if allocated := after.TotalAlloc - before.TotalAlloc; allocated > 10*mib {
			w.Errorf("10,000 handlers allocate %d bytes", allocated)
		}
	})
}
