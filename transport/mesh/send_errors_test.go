package mesh_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh"
)

// cancelledBy returns a context that ends after a second with another call's error, as an errgroup's does.
func (w *world) cancelledBy(cause error) context.Context {
	ctx, cancel := context.WithCancelCause(w.Context())
	time.AfterFunc(time.Second, func() { cancel(cause) })
	return ctx
}

func TestBroadcastReportsEveryCancellation(t *testing.T) {
	run(t, mesh.Config{}, func(w *world) {
		w.b.Handle("s", stuck)
		w.fill(w.a, "s", 16*kib)
		w.wantError(w.a.Broadcast(w.cancelledBy(mesh.ErrStopping), "s", nil), mesh.ErrQueueFull)
	})
}

func TestCancelledTransferFailsNoOtherSender(t *testing.T) {
	run(t, mesh.Config{}, func(w *world) {
		w.net.Bandwidth(100_000)
		go w.a.Send(w.cancelledBy(mesh.ErrStalled), w.b.Self(), "s", make([]byte, 2*mib))
		synctest.Wait()
		w.must(w.a.Send(w.Context(), w.b.Self(), "s", nil))
	})
}

func TestNotHandledWithSeveralErrors(t *testing.T) {
	run(t, mesh.Config{}, func(w *world) {
		w.b.Respond("s", neverAnswer)
		refused := w.ask(w.Context(), "unknown", 0)
		started := w.ask(w.cancelledBy(refused), "s", 0)

		w.want("cancelled by a refusal", mesh.NotHandled(started), false)
		w.want("one of two has started", mesh.NotHandled(fmt.Errorf("tries: %w", errors.Join(refused, started))), false)
		w.want("both were refused", mesh.NotHandled(fmt.Errorf("tries: %w", errors.Join(refused, refused))), true)
	})
}
