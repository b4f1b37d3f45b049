package election

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"
)

func TestCallKeepsItsErrorWhenTheGateCancelsItLater(t *testing.T) {
	request, cancel := context.WithCancelCause(t.Context())
	c := &call{request: expiredRequest{request}}
	c.Done() // makes the real context, which bypasses the request's Err
	cancel(context.DeadlineExceeded)
	before := c.Err()

	c.cancel()
	if after := c.Err(); !errors.Is(before, context.DeadlineExceeded) || !errors.Is(after, context.DeadlineExceeded) {
		t.Errorf("got %v, and then %v; want %v both times", before, after, context.DeadlineExceeded)
	}
}

// An expiredRequest reports the cause of its end as its error, as the mesh does when the caller's deadline has passed.
type expiredRequest struct {
	context.Context
}

func (r expiredRequest) Err() error { return context.Cause(r.Context) }

func TestCallIsDoneOnceItHasAnError(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		request, cancel := context.WithCancel(t.Context())
		c := &call{request: slowRequest{request}}
		done := c.Done()
		defer func() { <-done }() // after a failure, the bubble must still come to rest
		cancel()

		if err := c.Err(); !errors.Is(err, context.Canceled) {
			t.Errorf("got %v, want %v", err, context.Canceled)
		}
		select {
		case <-done:
		default:
			t.Error("Err reports the end before Done does")
		}
	})
}

// A slowRequest takes a second to pass its end on to the contexts that are derived from it.
type slowRequest struct {
	context.Context
}

// Value hides the embedded context, so that package context has to use AfterFunc.
func (slowRequest) Value(any) any { return nil }

func (r slowRequest) AfterFunc(f func()) (stop func() bool) {
	return context.AfterFunc(r.Context, func() {
		time.Sleep(time.Second)
		f()
	})
}

// A request lasts until its reply is sent. If that is slow, the next leader may start first.
func TestCallsContextEndsWhenItsHandlerReturns(t *testing.T) {
	for _, watches := range []bool{false, true} {
		var set Set
		gate := newGate(t.Context(), func() {})
		set.gates.Store("leader", gate)

		var callCtx context.Context
		stop := gate.Open(t.Context(), "method", func(ctx context.Context, _ []byte) ([]byte, error) {
			callCtx = ctx //nolint:fatcontext // the test looks at it later
			if watches {
				ctx.Done()
			}
			return nil, nil
		})
		if _, err := set.Answer(t.Context(), "leader", "method", nil, nil); err != nil {
			t.Fatalf("got %#v; want an answer", err)
		}
		stop()
		gate.finish()

		if err := callCtx.Err(); !errors.Is(err, context.Canceled) {
			t.Errorf("watches=%t: got %v, want %v", watches, err, context.Canceled)
		}
	}
}
