package election

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"
)

var errOverdue = errors.New("the singleton stopped serving and couldn't wait any longer for this call")

// A call is one running call of a singleton's handler, and also its context. That context is the request's, except that
// it ends when the handler returns, and that the gate can cancel it.
//
// Most calls are short, and never look at their context. A call therefore makes the real one only when it is asked, as
// the mesh does for the request. A plain context.WithCancelCause would be simpler, but it adds about a quarter to
// the CPU time of a short call.
type call struct {
	handler *handler
	request context.Context //nolint:containedctx // it ends at the latest with the reply
	overdue atomic.Bool     // the call has outlasted a grace
	ended   atomic.Bool     // the handler has returned

	mu          sync.Mutex
	inner       context.Context //nolint:containedctx // the real context; use the method context
	cancelInner context.CancelCauseFunc
}

func (c *call) context() context.Context {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.inner == nil {
		c.inner, c.cancelInner = context.WithCancelCause(c.request)
		if c.ended.Load() {
			c.cancelInner(nil)
		}
	}
	return c.inner
}

// end ends the context when the handler has returned. The request lasts until its reply is sent, which may be after
// the next leader has started.
func (c *call) end() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.ended.Store(true)
	if c.inner != nil {
		c.cancelInner(nil)
	}
}

// cancel ends a call that has outlasted a grace.
func (c *call) cancel() {
	c.overdue.Store(true)
	c.context()
	c.cancelInner(errOverdue)
}

func (c *call) Deadline() (time.Time, bool) { return c.request.Deadline() }
func (c *call) Done() <-chan struct{}       { return c.context().Done() }

// String keeps the request's headers and data out of a log that prints the context.
func (*call) String() string { return "singleton.call" }

func (c *call) Value(key any) any {
	switch key {
	case movedKey{}:
		return c.handler.moved
	case gateKey{}:
		return c // for InRun; GateOf finds no gate, because a handler must not serve
	}
	return c.context().Value(key)
}

// Err reports a deadline as the request does, whether this node's timer or the caller's was first.
func (c *call) Err() error {
	if !c.ended.Load() && !c.overdue.Load() && c.request.Err() == nil {
		return nil // this common case needs no real context
	}

	ctx := c.context()
	<-ctx.Done() // the end is on its way, and Err must not be ahead of Done
	if errors.Is(context.Cause(ctx), context.DeadlineExceeded) {
		return context.DeadlineExceeded
	}
	return ctx.Err()
}
