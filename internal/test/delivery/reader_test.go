package delivery_test

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh"
)

// The handler changes while the reader is in the middle of messages that have arrived together.
func TestOnlyInlineHandlersRunOnTheReader(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1)) // so the messages share one write
	run(t, mesh.Config{}, func(w *world) {
		w.b.Respond("echo", echo)
		var later atomic.Int64
		slow := func(context.Context, mesh.Message) { later.Add(1); time.Sleep(time.Second) }
		w.b.Handle("s", func(context.Context, mesh.Message) { w.b.Handle("s", slow) }, mesh.Inline())

		w.send(w.a, w.b, 4, 8)
		w.must(w.ask(w.within(time.Second/2), "echo", 0))
		time.Sleep(4 * time.Second)
		w.want("messages for the second handler", later.Load(), 3)
	})
}

// On a busy node, each yield by the reader delays all subjects by several time slices. So it must
// not yield to a handler that is behind. The test counts yields instead of measuring time.
func TestReaderDoesNotYieldToASlowHandler(t *testing.T) {
	defer runtime.GOMAXPROCS(runtime.GOMAXPROCS(1))
	run(t, mesh.Config{}, func(w *world) {
		subjects := []string{"s", "t"} // they alternate, so each message is queued separately
		for _, subject := range subjects {
			w.b.Handle(subject, stuck)
			for range 60 {
				w.must(w.a.Send(w.Context(), w.b.Self(), subject, make([]byte, 14*kib)))
			}
		}
		synctest.Wait()

		const messages = 1000
		var arrived atomic.Bool
		w.b.Handle("last", func(context.Context, mesh.Message) { arrived.Store(true) })
		for i := range messages {
			w.must(w.a.TrySend(w.b.Self(), subjects[i%2], nil))
		}
		w.must(w.a.TrySend(w.b.Self(), "last", nil))

		// A yield counts only if the reader has made progress, so the machine's load doesn't matter.
		seen := map[int64]bool{}
		for !arrived.Load() && !w.Failed() {
			seen[w.b.Snapshot().Traffic.Received] = true
			runtime.Gosched()
		}
		if len(seen) > messages/10 {
			w.Errorf("the reader yielded %d times during %d messages", len(seen), messages)
		}
	})
}
