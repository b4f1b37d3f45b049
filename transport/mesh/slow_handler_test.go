package mesh_test

import (
	"context"
	"runtime"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/libcluster-go/cluster/transport/mesh"
)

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
			w.must(w.a.Send(w.Context(), w.b.Self(), subjects[i%2], nil))
		}
		w.must(w.a.Send(w.Context(), w.b.Self(), "last", nil))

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
