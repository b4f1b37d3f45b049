package reconcile

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/calls"
	"github.com/libcluster-go/cluster/internal/membership"
	"github.com/libcluster-go/cluster/internal/signal"
	"github.com/libcluster-go/cluster/internal/timing"
	"github.com/libcluster-go/cluster/transport"
)

// hangsAfter is how long after its timeout a call of the transport is reported as hanging.
const hangsAfter = 30 * time.Second

// A reconciler runs the table of one transport.
type reconciler struct {
	set       *Set
	transport transport.Transport
	wake      signal.Tokens

	// Only the loop uses these.
	links   []transport.Link // at the last step
	removed []transport.Link // as the transport was last told

	connectPanics, disconnectPanics calls.PanicLog

	// The set's mu guards these.
	table                 *membership.Table
	pooled                bool
	connects, disconnects []membership.Result                   // for the next step
	dials                 map[transport.Node]context.CancelFunc // the calls of Connect that are under way
}

// change calls f under the lock, and asks for a step.
func (r *reconciler) change(f func()) {
	r.set.mu.Lock()
	defer r.set.mu.Unlock()
	f()
	r.wake.Send()
}

// wantedElsewhere is called by the table, and so under the lock.
func (r *reconciler) wantedElsewhere(n transport.Node) bool {
	return r.pooled && r.set.listedInPool(n)
}

// run steps the table whenever something has changed or is due.
func (r *reconciler) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	changed, wake := r.transport.Changed(ctx), r.wake.Subscribe(ctx)
	if p, ok := r.transport.(transport.Poller); ok {
		r.set.cfg.Calls.Go(func() {
			defer r.set.cfg.Calls.Begin("the transport's Poll, which calls ListNodes,")()
			p.Poll(ctx)
		})
	}

	defer r.setRemoved(nil) // the transport may outlive the supervisor

	for ctx.Err() == nil {
		began := time.Now()
		actions, retired := r.step(ctx, r.view())
		if retired {
			return
		}
		r.setRemoved(actions.Removed)
		for _, n := range actions.Cancel {
			r.cancelConnect(n)
		}
		for _, d := range actions.Connect {
			r.connect(ctx, d)
		}
		for _, n := range actions.Disconnect {
			r.disconnect(ctx, n)
		}
		timing.Sleep(ctx, batchTime(time.Since(began), len(r.links)))

		var due <-chan time.Time
		if !actions.Next.IsZero() {
			due = timing.Due(time.Until(actions.Next))
		}
		select {
		case <-changed:
		case <-wake:
		case <-due:
		case <-ctx.Done():
		}
	}
}

// batchTime returns how long the loop sleeps after a step, so that changes share the next one. It is a
// multiple of the step's duration that grows with the number of links, because a large cluster has
// both more changes and slower steps. The curve was fitted to BenchmarkRestart and BenchmarkCluster.
func batchTime(step time.Duration, links int) time.Duration {
	const minFactor, maxFactor = 5, 400
	links = min(links, 100) // keeps the cube from overflowing
	factor := min(max(links*links*links/640, minFactor), maxFactor)

	step = min(step, time.Millisecond) // a longer one was probably preempted
	return time.Duration(factor) * step
}

// view collects the input of a step. It takes the results first, so that the links include the
// effects of those calls.
func (r *reconciler) view() membership.View {
	r.set.mu.Lock()
	connects, disconnects := r.connects, r.disconnects
	r.connects, r.disconnects = nil, nil
	r.set.mu.Unlock()

	defer r.set.cfg.Calls.Begin("a method of the transport that must not block")()
	v := look(r.transport)
	v.Connects, v.Disconnects = connects, disconnects
	v.Departed = departures(r.transport, r.links, v.Links)
	if reporter, ok := r.transport.(transport.RemovalReporter); ok {
		v.RemovedBy = reporter.RemovedBy()
	}
	r.links = v.Links
	return v
}

// setRemoved tells the transport which peers were removed, if that has changed.
func (r *reconciler) setRemoved(removed []transport.Link) {
	reporter, ok := r.transport.(transport.RemovalReporter)
	sameInstance := func(a, b transport.Link) bool { return a.Instance == b.Instance }
	if !ok || slices.EqualFunc(removed, r.removed, sameInstance) {
		return
	}

	defer r.set.cfg.Calls.Begin("a method of the transport that must not block")()
	r.removed = removed
	reporter.SetRemoved(slices.Clone(removed))
}

func look(t transport.Transport) membership.View {
	v := membership.View{Self: t.Self(), Links: t.Links()}
	if reporter, ok := t.(transport.Reporter); ok {
		v.Reported = reporter.Reported()
	}
	return v
}

// departures asks a transport which of the links that have ended did so on purpose.
func departures(t transport.Transport, before, now []transport.Link) map[transport.Node]bool {
	reporter, ok := t.(transport.DepartureReporter)
	if !ok {
		return nil
	}

	since := make(map[transport.Node]time.Time, len(now))
	for _, l := range now {
		since[l.Node] = l.Since
	}
	departed := map[transport.Node]bool{}
	for _, l := range before {
		if !since[l.Node].Equal(l.Since) {
			departed[l.Node] = reporter.Departed(l.Node)
		}
	}
	return departed
}

// step steps the table and publishes its events. It retires the reconciler if that has nothing
// left to do.
func (r *reconciler) step(ctx context.Context, v membership.View) (actions membership.Actions, retired bool) {
	s := r.set
	s.mu.Lock()
	defer s.mu.Unlock()
	if ctx.Err() != nil { // the view may have calls and links that the stop has ended
		return membership.Actions{}, true
	}

	actions = r.table.Step(time.Now(), v)
	for _, a := range actions.Alone {
		s.cfg.Log.Warn("this node is alone", "topology", a.Topology, "cause", a.Cause)
	}
	for _, e := range actions.Unreachable {
		s.cfg.Log.Warn("can't connect, will keep trying", "node", e.Node, "topology", e.Topology, "error", e.Err)
	}

	retired = r.transport != s.cfg.Default && r.table.Done()
	if retired {
		actions.Events = append(actions.Events, r.table.FinalEvents()...)
		s.reconcilers = slices.DeleteFunc(s.reconcilers, func(other *reconciler) bool { return other == r })
	}
	s.cfg.Publish(actions.Events...)
	return actions, retired
}

func (r *reconciler) connect(ctx context.Context, d membership.Dial) {
	ctx, cancel := context.WithCancel(ctx)
	r.set.mu.Lock()
	r.dials[d.Node] = cancel
	r.set.mu.Unlock()

	connect := func(ctx context.Context) error { return r.transport.Connect(ctx, d.Node) }
	r.call(ctx, "Connect("+string(d.Node)+")", d.Timeout, connect, func(err error) {
		cancel()
		r.connectPanics.Log(r.set.cfg.Log, err)
		result := membership.Result{
			Node: d.Node, Err: err, Text: calls.Text(err), Advice: r.set.cfg.Advice(err),

			Self:       errors.Is(err, transport.ErrSelf),
			Partial:    errors.Is(err, transport.ErrPartial),
			Unwanted:   errors.Is(err, transport.ErrUnwanted),
			Unresolved: errors.Is(err, transport.ErrUnresolved),
		}
		r.change(func() {
			delete(r.dials, d.Node)
			r.connects = append(r.connects, result)
		})
	})
}

func (r *reconciler) cancelConnect(n transport.Node) {
	r.set.mu.Lock()
	cancel := r.dials[n]
	r.set.mu.Unlock()

	if cancel != nil { // otherwise the call has just returned
		cancel()
	}
}

func (r *reconciler) disconnect(ctx context.Context, n transport.Node) {
	disconnect := func(ctx context.Context) error { return r.transport.Disconnect(ctx, n) }
	r.call(ctx, "Disconnect("+string(n)+")", r.set.cfg.ConnectTimeout, disconnect, func(err error) {
		r.disconnectPanics.Log(r.set.cfg.Log, err)
		r.change(func() { r.disconnects = append(r.disconnects, membership.Result{Node: n, Err: err}) })
	})
}

// call runs f and then ended on a new goroutine, and logs if f ignores its timeout.
func (r *reconciler) call(ctx context.Context, what string, timeout time.Duration, f func(context.Context) error, ended func(error)) {
	r.set.cfg.Calls.Start(what, func() error {
		stop := timing.After(timeout+hangsAfter, func() {
			r.set.cfg.Log.Warn("a call of the transport has not returned, though its context has ended", "call", what)
		})
		defer stop()

		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return f(ctx)
	}, ended)
}
