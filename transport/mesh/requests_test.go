package mesh_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestCallersWaitBeyondTheLimit(t *testing.T) {
	const work = 2 * downAfter // waiting callers don't give up
	for _, tt := range []struct{ limit, callers, size, atOnce, rounds int }{
		{callers: 4200, size: 8, atOnce: 4096, rounds: 2},
		{callers: 200, size: 16 * kib, atOnce: 200, rounds: 1},
		{limit: 3, callers: 10, size: 100 * kib, atOnce: 3, rounds: 4},
	} {
		run(t, mesh.Config{MaxRequests: tt.limit}, func(w *world) {
			var started atomic.Int64
			w.b.Respond("other", echo)
			w.b.Respond("s", func(context.Context, mesh.Message) ([]byte, error) {
				started.Add(1)
				time.Sleep(work)
				return nil, nil
			})

			var callers sync.WaitGroup
			for range tt.callers {
				callers.Go(func() { w.must(w.ask(w.Context(), "s", tt.size)) })
			}
			synctest.Wait()
			w.want("started", started.Load(), tt.atOnce)
			w.want("RequestsSent", w.a.Snapshot().Traffic.RequestsSent, tt.atOnce)
			w.want("RequestsReceived", w.b.Snapshot().Traffic.RequestsReceived, tt.atOnce)
			w.must(w.ask(w.Context(), "other", 0))

			callers.Wait()
			w.wantElapsed(0, time.Duration(tt.rounds)*work)
		})
	}
}

func TestAnsweredRequestsFreeTheirSlots(t *testing.T) {
	run(t, mesh.Config{MaxRequests: 10}, func(w *world) {
		w.b.Respond("s", echo)
		w.must(w.ask(w.Context(), "s", 0))
		synctest.Wait()

		w.b.Respond("s", neverAnswer)
		for range 10 {
			go w.ask(w.Context(), "s", 0)
		}
		synctest.Wait()
		w.want("RequestsReceived", w.b.Snapshot().Traffic.RequestsReceived, 11)
	})
}

func TestResponderContextEndsWithTheCallers(t *testing.T) {
	runBoth(t, mesh.Config{MaxRequests: 1}, func(w *world) {
		ended := make(chan string)
		w.b.Respond("s", func(ctx context.Context, msg mesh.Message) ([]byte, error) {
			w.want("From", msg.From, w.a.Self())
			<-ctx.Done()
			deadline, _ := ctx.Deadline()
			ended <- fmt.Sprint(ctx.Err(), " with ", time.Until(deadline))
			return nil, ctx.Err()
		})

		for range 70 { // each frees its slot
			w.wantError(w.ask(w.within(time.Second), "s", 0), context.DeadlineExceeded)
			w.want("responder", <-ended, "context deadline exceeded with 0s")
		}

		ctx, cancel := context.WithCancel(w.within(time.Minute))
		time.AfterFunc(time.Second, cancel)
		w.wantError(w.ask(ctx, "s", 100*kib), context.Canceled)
		w.want("responder", <-ended, "context canceled with 59s")
	})
}

func TestResponderContextEndsWithTheLink(t *testing.T) {
	run(t, mesh.Config{}, func(w *world) {
		cause := make(chan error)
		w.b.Respond("s", func(ctx context.Context, _ mesh.Message) ([]byte, error) {
			w.cut()
			<-ctx.Done()
			cause <- context.Cause(ctx)
			return nil, nil
		})

		err := w.ask(w.Context(), "s", 0)
		w.wantError(err, mesh.ErrDown)
		w.want("NotHandled", mesh.NotHandled(err), false)
		w.wantError(<-cause, mesh.ErrDown)
	})
}

func TestNotHandled(t *testing.T) {
	runBoth(t, mesh.Config{MaxRequests: 1, MaxMessage: kib}, func(w *world) {
		w.b.Respond("silent", neverAnswer)
		w.b.Respond("busy", neverAnswer)
		w.b.Respond("long", func(context.Context, mesh.Message) ([]byte, error) { return make([]byte, 2*kib), nil })
		w.b.Respond("panics", func(context.Context, mesh.Message) ([]byte, error) { panic("test panic") })
		w.b.Respond("forwards", func(ctx context.Context, _ mesh.Message) ([]byte, error) { return nil, w.ask(ctx, "nobody", 0) })
		ctx := w.Context()
		go w.ask(ctx, "busy", 0)
		synctest.Wait()

		_, noNode := w.a.Request(ctx, "10.9.9.9:1", "s", nil)
		for name, tt := range map[string]struct {
			err  error
			want bool
		}{
			"no link":              {noNode, true},
			"no responder":         {w.ask(ctx, "nobody", 0), true},
			"request too large":    {w.ask(ctx, "long", 2*kib), true},
			"expired before":       {w.ask(w.within(0), "silent", 0), true},
			"expired in the queue": {w.ask(w.within(time.Second), "busy", 0), true},
			"expired while it ran": {w.ask(w.within(time.Second), "silent", 0), false},
			"reply too large":      {w.ask(ctx, "long", 0), false},
			"panic":                {w.ask(ctx, "panics", 0), false},
			"responder's error":    {w.ask(ctx, "forwards", 0), false},
			"another error":        {errors.ErrUnsupported, false},
		} {
			if tt.err == nil || mesh.NotHandled(tt.err) != tt.want {
				w.Errorf("%s: NotHandled(%v) isn't %v", name, tt.err, tt.want)
			}
		}
	})
}
