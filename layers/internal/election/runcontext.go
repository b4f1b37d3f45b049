package election

import (
	"context"
	"sync/atomic"
)

// A runContext is the context of a singleton's function. It acts like a child of the context that Set.Run got,
// except that it can end later than that parent.
//
// A reload or a signal cancels the parent, and that is a graceful move like any other, so the running calls must finish
// first. But context.WithoutCancel would hide the parent's deadline, error and cause from the function.
//
//	what happens                          who ends the context, and when       its error and cause
//	the parent ends before waitForCalls   the gate, or Done or Err, at once    the parent's
//	the parent ends after waitForCalls    the gate, after the running calls    the parent's
//	the run ends while the parent lives   the gate; see the table in gate.go   context.Canceled
type runContext struct {
	context.Context //nolint:containedctx // a child of a delayedContext

	parent          context.Context //nolint:containedctx // that of Set.Run
	cancel, release context.CancelFunc
	waitsForCalls   atomic.Bool
}

// newRunContext returns a context whose method end must be called once the parent has ended, or earlier.
func newRunContext(parent context.Context) *runContext {
	released, release := context.WithCancel(context.Background())
	ctx, cancel := context.WithCancel(delayedContext{parent, released})
	return &runContext{Context: ctx, parent: parent, cancel: cancel, release: release}
}

// waitForCalls lets the context outlast its parent, until the gate calls end. The gate calls it before it admits the
// first call.
func (c *runContext) waitForCalls() { c.waitsForCalls.Store(true) }

// end ends the context. If the parent has ended, the context gets the parent's error and cause, a moment later.
func (c *runContext) end() {
	if c.parent.Err() != nil {
		c.release()
	} else {
		c.cancel()
	}
}

func (c *runContext) Done() <-chan struct{} {
	c.catchUp()
	return c.Context.Done()
}

func (c *runContext) Err() error {
	c.catchUp()
	return c.Context.Err()
}

// catchUp hides the moment in which the parent's end is passed on. Otherwise a function that cancels the parent in a
// loop "for ctx.Err() == nil" would go on for thousands of rounds.
func (c *runContext) catchUp() {
	if c.parent.Err() != nil && !c.waitsForCalls.Load() {
		c.end()
		<-c.Context.Done()
	}
}

// A delayedContext has the values, the deadline and the error of its parent, but ends only when released does. That
// must not happen before the parent has ended.
type delayedContext struct {
	context.Context //nolint:containedctx // the parent

	released context.Context //nolint:containedctx // only its end matters
}

func (c delayedContext) Done() <-chan struct{} { return c.released.Done() }

func (c delayedContext) Err() error {
	if c.released.Err() == nil {
		return nil
	}
	return c.Context.Err()
}

// AfterFunc saves package context a goroutine for each running singleton.
func (c delayedContext) AfterFunc(f func()) (stop func() bool) {
	return context.AfterFunc(c.released, f)
}
