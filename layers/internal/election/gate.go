package election

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/internal/linkapi"
)

// This file lets package rpc call a singleton. The caller finds the node with Leader, and that node passes the call
// through the Gate of the current run. The singleton stays in the stage Running until its function and its last call
// have returned, so the next leader waits for both.
//
// A run ends in one of three ways. In each of them, the gate first stops admitting calls.
//
//	        called by                                the function's context ends   the running calls are canceled
//	close   keepOrCancelLocked, for a graceful       after the last call           after CallGrace, which also ends
//	        move; the caller's cancellation                                        the function's context
//	abort   abortIfLost, if the singleton is lost    at once                       after abortGrace
//	finish  runBehindGate, once the function has     at once                       after CallGrace
//	        returned
//
// In a graceful move, the calls go first because they often wait for the function's loop. If that loop ended first,
// nobody would answer them, and every restart would fail some calls. A call that waits for something else, such as a
// long poll, would use up the whole grace, so Moved tells it that the gate has closed.
//
// A gate can also have inner gates, which admit the calls to parts of the run; see inner.go.

const (
	// CallGrace is how long a singleton that ends waits for a call. Without a limit, one stuck call whose caller has no
	// deadline would keep the singleton from ever moving.
	CallGrace = 3 * time.Second

	// abortGrace replaces CallGrace when no node waits for this one. The next leader may start PromiseMargin after the
	// promises have ended, or is already running.
	abortGrace = linkapi.PromiseMargin / 2
)

// A Gate admits calls to one run of a singleton, and decides when that run's context ends.
//
// The announced stage can't admit calls. It is Running before the function has set up its state, and after the
// function's context has ended. A check of the stage also wouldn't keep the next node from starting beside a call that
// has passed.
type Gate struct {
	offerCtx   context.Context //nolint:containedctx // that of Set.Run
	runCtx     *runContext     // that of the singleton's function
	onGraceEnd func()          // is called when a grace has ended, and must not block
	running    sync.WaitGroup  // counts the calls
	moved      context.Context //nolint:containedctx // ends once closed is set
	move       context.CancelFunc
	chooser    atomic.Pointer[GateChooser]

	mu       sync.Mutex
	handlers map[string]*handler // by method
	calls    map[*call]struct{}
	closed   bool // no call is admitted any more
	aborted  bool
	timers   []*time.Timer      // they end the graces
	inner    map[*Gate]struct{} // see RunInner
}

// A Refusal is the error for a call that no gate has admitted, and that the caller should repeat. Its text is the reason,
// if one is known. A reason never has a shard's name, because the users of package tasks get it.
type Refusal string //nolint:errname // it is an answer, and no failure

func (r Refusal) Error() string { return string(r) }

// A Handler answers a call to a singleton.
type Handler func(ctx context.Context, data []byte) ([]byte, error)

type handler struct {
	ctx     context.Context //nolint:containedctx // no call is admitted once it has ended
	f       Handler
	moved   func() <-chan struct{} // the channel is closed once f gets no more calls
	running sync.WaitGroup         // counts f's calls
}

type (
	gateKey  struct{}
	movedKey struct{}
)

// GateOf returns the gate of the run that ctx belongs to, or nil.
func GateOf(ctx context.Context) *Gate {
	g, _ := ctx.Value(gateKey{}).(*Gate)
	return g
}

// InRun reports whether ctx belongs to a singleton's function, or to a call of one of its handlers.
func InRun(ctx context.Context) bool { return ctx.Value(gateKey{}) != nil }

// Moved returns a channel that is closed once the handler or the run that ctx belongs to admits no more calls, or nil.
func Moved(ctx context.Context) <-chan struct{} {
	if moved, ok := ctx.Value(movedKey{}).(func() <-chan struct{}); ok {
		return moved()
	}
	return nil
}

// newGate begins a run. The caller must close the gate when offerCtx ends, and must call finish.
func newGate(offerCtx context.Context, onGraceEnd func()) *Gate {
	g := &Gate{offerCtx: offerCtx, onGraceEnd: onGraceEnd, handlers: map[string]*handler{}, calls: map[*call]struct{}{}}
	g.moved, g.move = context.WithCancel(context.Background())
	withMoved := context.WithValue(offerCtx, movedKey{}, g.moved.Done)
	g.runCtx = newRunContext(context.WithValue(withMoved, gateKey{}, g))
	return g
}

// close begins a graceful end of the run.
func (g *Gate) close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return
	}

	g.closed = true
	g.move()
	if len(g.calls) == 0 {
		g.runCtx.end()
		return
	}
	g.beginGraceLocked(CallGrace)
}

// abort ends the run of a singleton that this node has lost. It may follow close.
func (g *Gate) abort() {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.aborted {
		return
	}

	g.closed, g.aborted = true, true
	g.move()
	g.runCtx.end()
	if len(g.calls) > 0 {
		g.beginGraceLocked(abortGrace)
	}
	for inner := range g.inner {
		inner.abort()
	}
}

// beginGraceLocked limits the time of all running calls together. If each method had its own grace, a singleton with
// two methods could outlast a stop.
func (g *Gate) beginGraceLocked(grace time.Duration) {
	g.timers = append(g.timers, time.AfterFunc(grace, func() {
		g.cancelCalls(func(*call) bool { return true })
		g.runCtx.end()
	}))
}

func (g *Gate) cancelCalls(selected func(*call) bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	for c := range g.calls {
		if selected(c) {
			c.cancel()
		}
	}
	g.onGraceEnd()
}

// isEnding reports whether the run has been told to end, even if its context is still waiting for calls.
func (g *Gate) isEnding() bool {
	g.mu.Lock()
	closed := g.closed
	g.mu.Unlock()
	return closed || g.offerCtx.Err() != nil
}

// finish waits for the last call, after the singleton's function has returned.
func (g *Gate) finish() {
	g.close()
	g.runCtx.end()
	<-g.runCtx.Done()
	g.running.Wait()

	g.mu.Lock()
	defer g.mu.Unlock()
	for _, t := range g.timers {
		t.Stop()
	}
}

// Open lets f answer a method's calls, until ctx ends, the gate closes, or stop is called. stop waits for f's calls.
// Open returns nil if the method already has a handler.
func (g *Gate) Open(ctx context.Context, method string, f Handler) (stop func()) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if old := g.handlers[method]; old != nil && old.ctx.Err() == nil {
		return nil
	}

	g.runCtx.waitForCalls()
	moved, move := context.WithCancel(g.moved)
	stopWatching := context.AfterFunc(ctx, move)
	h := &handler{ctx: ctx, f: f, moved: moved.Done}
	g.handlers[method] = h
	return func() {
		g.mu.Lock()
		if g.handlers[method] == h {
			delete(g.handlers, method)
		}
		g.mu.Unlock()
		stopWatching()
		move()

		// The gate may still be open, because a function that fails runs its deferred calls before it returns.
		grace := time.AfterFunc(CallGrace, func() { g.cancelCalls(func(c *call) bool { return c.handler == h }) })
		defer grace.Stop()
		h.running.Wait()
	}
}

// enter counts a call as running, unless the gate admits no call of that method now.
func (g *Gate) enter(request context.Context, method string) *call {
	g.mu.Lock()
	defer g.mu.Unlock()
	h := g.handlers[method]
	if h == nil || g.closed || g.offerCtx.Err() != nil || h.ctx.Err() != nil {
		return nil
	}

	c := &call{handler: h, request: request}
	g.calls[c] = struct{}{}
	g.running.Add(1)
	h.running.Add(1)
	return c
}

func (g *Gate) leave(c *call) {
	g.mu.Lock()
	defer g.mu.Unlock()
	delete(g.calls, c)
	if g.closed && len(g.calls) == 0 {
		g.runCtx.end()
	}
	c.handler.running.Done()
	g.running.Done()
}

// Answer passes a call to a singleton's handler. If this node admits no such call now, Answer returns a bare [Refusal],
// or the error of the singleton's GateChooser. It doesn't take the set's lock, which a step with many singletons holds
// for milliseconds.
func (set *Set) Answer(
	ctx context.Context, singleton, method string, header map[string]string, data []byte,
) ([]byte, error) {
	found, ok := set.gates.Load(singleton)
	if !ok {
		return nil, Refusal("")
	}
	g, notAdmitted := found.(*Gate).chosen(header)
	if g == nil {
		return nil, notAdmitted
	}

	c := g.enter(ctx, method)
	if c == nil {
		return nil, notAdmitted
	}
	defer g.leave(c)
	defer c.end()

	reply, err := c.handler.f(c, data)
	if err != nil && c.overdue.Load() && !errors.Is(err, errOverdue) {
		err = fmt.Errorf("%w: %w", errOverdue, err) // "context canceled" alone would blame the caller
	}
	return reply, err
}
