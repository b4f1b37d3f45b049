package supervise

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/internal/async/calls"
	"github.com/libcluster-go/cluster/internal/async/timing"
	"github.com/libcluster-go/cluster/internal/plan"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/transport"
)

// hangsAfter is how long after its timeout a call of the transport is reported as hanging.
const hangsAfter = 30 * time.Second

// A reconciler runs the table of one transport: the supervisor's, or the three functions of a topology.
type reconciler struct {
	group       *Group
	transport   transport.Transport
	pool        string // the topology, if the transport is its three functions
	defaultPort int    // of the nodes; zero if the transport has none
	wake        chan struct{}
	changes     atomic.Uint64 // counts those of the transport

	connectPanics, disconnectPanics calls.PanicLog

	// The group's tables mutex guards these.
	table                 *plan.Table
	connects, disconnects []plan.Result // for the next step
	standing              plan.Standing
	agreement             *transport.Agreement // at the last step
	seen                  uint64               // the changes that the last step has seen; zero until it is complete
}

func (r *reconciler) wakeUp() {
	select {
	case r.wake <- struct{}{}:
	default:
	}
}

// change calls f under the lock, and asks for a step.
func (r *reconciler) change(f func()) {
	r.group.tables.Lock()
	defer r.group.tables.Unlock()
	f()
	r.wakeUp()
}

// wantedElsewhere is called by the table, and so under the lock.
func (r *reconciler) wantedElsewhere(n transport.Node) bool {
	return r.pool != "" && r.group.listedInPool(n)
}

// monitor follows the transport until ctx is done.
func (r *reconciler) monitor(ctx context.Context) {
	cfg := r.group.cfg
	defer cfg.Calls.Begin("the transport's Monitor, which may call ListNodes,")()

	r.transport.Monitor(ctx, func() {
		r.changes.Add(1)
		cfg.TransportChanged()
		r.wakeUp()
	})
}

// run steps the table whenever something has changed or is due.
func (r *reconciler) run(ctx context.Context) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	r.group.cfg.Calls.Go(func() { r.monitor(ctx) })

	for ctx.Err() == nil {
		began, seen := time.Now(), r.changes.Load()
		view := r.view()
		actions, retired := r.step(ctx, view)
		if ctx.Err() != nil {
			return
		}
		r.group.stepped(r)
		r.complete(seen)
		if retired {
			return
		}

		// If all nodes dialled in the same order, they would all wait for the same one.
		for _, i := range rand.Perm(len(actions.Connect)) {
			r.connect(ctx, actions.Connect[i])
		}
		for _, n := range actions.Disconnect {
			r.disconnect(ctx, n)
		}
		timing.Sleep(ctx, batchTime(time.Since(began), len(view.Links)))

		var due <-chan time.Time
		if !actions.Next.IsZero() {
			due = timing.Due(time.Until(actions.Next))
		}
		select {
		case <-r.wake:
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
func (r *reconciler) view() plan.View {
	r.group.tables.Lock()
	v := plan.View{Connects: r.connects, Disconnects: r.disconnects}
	r.connects, r.disconnects = nil, nil
	r.group.tables.Unlock()

	defer r.group.cfg.Calls.Begin("the transport's Snapshot")()
	v.Snapshot = r.transport.Snapshot()
	return v
}

// step steps the table and publishes its events. It retires a pool that has nothing left to do.
func (r *reconciler) step(ctx context.Context, v plan.View) (actions plan.Actions, retired bool) {
	g := r.group
	g.tables.Lock()
	defer g.tables.Unlock()
	if ctx.Err() != nil { // the view may have calls and links that the stop has ended
		return plan.Actions{}, true
	}

	actions = r.table.Step(time.Now(), v)
	r.standing, r.agreement, r.seen = actions.Standing, v.Agreement, 0

	log := g.cfg.Log
	for _, a := range actions.Alone {
		log.Warn("this node is alone", "topology", a.Topology, "cause", a.Cause)
	}
	for _, e := range actions.Unreachable {
		log.Warn("can't connect, will keep trying", "node", e.Node, "topology", e.Topology, "error", e.Err)
	}
	if actions.MoreUnreachable {
		log.Warn("can't connect to many nodes; the status lists them, but the log won't for up to ten minutes")
	}
	for _, d := range actions.Staying {
		log.Warn("a node is no longer listed, but is still a member; stop it if it should leave, because DNS never "+
			"removes a running node, and other sources only once no node lists it",
			"node", d.Node, "topology", d.Topology)
	}

	retired = r.pool != "" && r.table.Done()
	if retired {
		actions.Events = append(actions.Events, r.table.FinalEvents()...)
		g.retire(r)
	}
	g.publish(actions.Events...)
	return actions, retired
}

// complete ends a step, once the members know its result.
func (r *reconciler) complete(seen uint64) {
	r.group.tables.Lock()
	defer r.group.tables.Unlock()
	r.seen = seen
	r.group.publish()
}

func (r *reconciler) connect(ctx context.Context, d plan.Dial) {
	connect := func(ctx context.Context) error { return r.transport.Connect(ctx, d.Node) }
	r.call(ctx, "Connect("+string(d.Node)+")", d.Timeout, connect, func(err error) {
		r.connectPanics.Log(r.group.cfg.Log, err)
		result := plan.Result{
			Node: d.Node, Err: err, Text: calls.Text(err), Advice: r.group.cfg.Advice(err),

			Self:     errors.Is(err, transport.ErrSelf),
			Partial:  errors.Is(err, transport.ErrPartial),
			Unwanted: errors.Is(err, transport.ErrUnwanted),
			Refusals: refusals(err),
		}
		r.change(func() { r.connects = append(r.connects, result) })
	})
}

// refusals counts the failures of authentication that an error joins.
func refusals(err error) (n int) {
	if !errors.Is(err, transport.ErrAuthentication) {
		return 0
	}

	switch err := err.(type) { //nolint:errorlint // this walks the tree
	case interface{ Unwrap() error }:
		n = refusals(err.Unwrap())
	case interface{ Unwrap() []error }:
		for _, part := range err.Unwrap() {
			n += refusals(part)
		}
	}
	return max(n, 1)
}

func (r *reconciler) disconnect(ctx context.Context, n transport.Node) {
	disconnect := func(ctx context.Context) error { return r.transport.Disconnect(ctx, n) }
	r.call(ctx, "Disconnect("+string(n)+")", r.group.cfg.ConnectTimeout, disconnect, func(err error) {
		r.disconnectPanics.Log(r.group.cfg.Log, err)
		result := plan.Result{Node: n, Err: err, Unsupported: errors.Is(err, errors.ErrUnsupported)}
		r.change(func() { r.disconnects = append(r.disconnects, result) })
	})
}

// call runs f and then ended on a new goroutine, and logs if f ignores its timeout.
func (r *reconciler) call(
	ctx context.Context, what string, timeout time.Duration, f func(context.Context) error, ended func(error),
) {
	r.group.cfg.Calls.Start(what, func() error {
		stop := timing.After(timeout+hangsAfter, func() {
			r.group.cfg.Log.Warn("a call of the transport has not returned, though its context has ended", "call", what)
		})
		defer stop()

		ctx, cancel := context.WithTimeout(ctx, timeout)
		defer cancel()
		return f(ctx)
	}, ended)
}

// A source passes one topology's answers to its table.
type source struct {
	reconciler *reconciler
	listings   *plan.Source
}

func (s source) Update(a strategy.Answer) {
	s.reconciler.change(func() { s.listings.Update(time.Now(), a) })
}

func (s source) Finish() { s.reconciler.change(s.listings.Finish) }
