package election

import (
	"context"
	"time"
)

// Only package tasks uses this file. A shard runs each of its tasks behind an inner gate, so that a task can end alone,
// and the shard's GateChooser finds the gate for each call.

// stuckAfter is how long a call may go on after an inner gate has canceled it.
const stuckAfter = time.Second

// A GateChooser chooses the gate for a call, by the call's header. It also returns the error that the caller gets if
// that gate is nil, or doesn't admit the call. That error is never nil. If it is a [Refusal], the caller tries again.
type GateChooser func(header map[string]string) (g *Gate, notAdmitted error)

// SetChooser lets choose decide between g and its inner gates, for each later call. choose must not block.
func (g *Gate) SetChooser(choose GateChooser) { g.chooser.Store(&choose) }

// chosen asks the gate's GateChooser. By default, all calls pass g itself.
func (g *Gate) chosen(header map[string]string) (_ *Gate, notAdmitted error) {
	if choose := g.chooser.Load(); choose != nil {
		return (*choose)(header)
	}
	return g, Refusal("")
}

// RunInner calls f behind a gate of its own, and then waits for the last call through that gate. ctx must be derived
// from the context of the singleton's function. When ctx ends, the inner gate closes, and it is aborted together with g.
// onStuck is called if a call is still running a second after the gate has canceled it.
func (g *Gate) RunInner(ctx context.Context, f func(context.Context) error, onStuck func()) error {
	var inner *Gate
	checkCalls := func() {
		if inner.hasOverdueCalls() {
			onStuck()
		}
	}
	inner = newGate(ctx, func() { time.AfterFunc(stuckAfter, checkCalls) })

	g.mu.Lock()
	if g.inner == nil {
		g.inner = map[*Gate]struct{}{}
	}
	g.inner[inner] = struct{}{}
	g.mu.Unlock()
	defer func() {
		g.mu.Lock()
		defer g.mu.Unlock()
		delete(g.inner, inner)
	}()

	defer inner.finish()
	defer context.AfterFunc(ctx, inner.close)()
	return f(inner.runCtx)
}

// Serves reports whether the gate has a handler for any method.
func (g *Gate) Serves() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	return len(g.handlers) > 0
}

// hasOverdueCalls reports whether a call is still running although the gate has canceled it.
func (g *Gate) hasOverdueCalls() bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	for c := range g.calls {
		if c.overdue.Load() {
			return true
		}
	}
	return false
}
