// Package supervise runs the topologies of a supervisor.
//
// Package plan makes the decisions. This package adds the clock, the locks and the goroutines:
//
//   - A runner runs one topology's strategy, and checks its answers (runner.go, answer.go).
//   - A reconciler steps the table of one transport, and makes each call of Connect or Disconnect on a
//     goroutine of its own (reconciler.go). There is one for the supervisor's transport, and one for
//     each topology with the three functions, which is called a pool (pool.go).
//   - A [Group] holds them all, and publishes their events (events.go) and their status (status.go).
//
// It never calls a transport or an error's methods while it holds a lock.
package supervise

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/libcluster-go/cluster/internal/async/calls"
	"github.com/libcluster-go/cluster/internal/async/signal"
	"github.com/libcluster-go/cluster/internal/config/settings"
	"github.com/libcluster-go/cluster/internal/plan"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/funcs"
)

// Config sets up a [Group].
type Config struct {
	// Transport is the supervisor's. If it is nil, the nodes of the pools are the members.
	Transport transport.Transport
	// Timing applies to peers that no source lists.
	Timing plan.Timing
	// ConnectTimeout limits Connect and Disconnect.
	ConnectTimeout time.Duration
	// Advice explains an error of Connect.
	Advice func(error) string
	// Calls runs all goroutines.
	Calls *calls.Calls

	// TransportChanged is called after each change of a transport, and must not block.
	TransportChanged func()
	// SetStanding is called after each step that concerns the members, before the step's calls.
	SetStanding func(plan.Standing)

	// Log is used under locks, so it must only queue its lines. Strategies get StrategyLog.
	Log, StrategyLog *slog.Logger
}

// A Topology is a valid topology with all defaults filled in.
type Topology struct {
	Name     string
	Strategy strategy.Strategy
	Timing   plan.Timing
	Funcs    *funcs.Config // nil if it uses the supervisor's transport
}

// A Group runs the topologies of a supervisor. Its methods may be called from any goroutine.
type Group struct {
	cfg     Config
	main    *reconciler // of cfg.Transport; nil without one
	events  *bus
	changed signal.Signal
	turns   calls.Turns // pools may have the same functions

	// The order of locks is mu, a runner's lock, tables.
	mu         sync.Mutex
	ctx        context.Context         //nolint:containedctx // ends everything; nil until Start
	waiting    []func(context.Context) // the goroutines that Start will run
	closed     bool
	topologies []*running // replaced, not changed

	tables      sync.Mutex    // also guards the reconcilers' tables and results
	reconcilers []*reconciler // replaced, not changed
	poolJoined  bool

	standing sync.Mutex // keeps calls of SetStanding in order
}

// A running topology has a runner for its strategy, which feeds a source.
type running struct {
	name   string
	runner *runner
	source source
}

// NewGroup returns a group without topologies, which runs nothing until Start.
func NewGroup(cfg Config) *Group {
	g := &Group{cfg: cfg, events: newBus(cfg.Log)}
	if cfg.Transport != nil {
		g.main = g.addReconciler(cfg.Transport, "")
		if cfg.Transport.Snapshot().Records != nil { // the port of the three functions could be any
			g.main.defaultPort = settings.DefaultPort
		}
	}
	return g
}

// Start runs the topologies, including later ones, until ctx is done.
func (g *Group) Start(ctx context.Context) {
	g.mu.Lock()
	defer g.mu.Unlock()

	if g.closed {
		return
	}

	g.ctx = ctx
	for _, f := range g.waiting {
		g.spawn(f)
	}
	g.waiting = nil
}

// spawn runs a goroutine, or leaves that to Start. The caller holds mu.
func (g *Group) spawn(f func(context.Context)) {
	ctx := g.ctx
	if ctx == nil {
		g.waiting = append(g.waiting, f)
		return
	}
	g.cfg.Calls.Go(func() { f(ctx) })
}

// Close makes sure that Start and Set start no more goroutines.
func (g *Group) Close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = true
}

// Set adds a topology, or restarts the one of that name. It returns false if the group is closed.
func (g *Group) Set(t Topology) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.closed {
		return false
	}

	all := slices.Clone(g.topologies)
	i := slices.IndexFunc(all, func(r *running) bool { return r.name == t.Name })
	if i < 0 {
		i, all = len(all), append(all, &running{})
	}
	before := all[i]
	if before.runner != nil {
		before.runner.stop()
	}

	next := &running{name: t.Name, source: g.sourceFor(t, before.source)}
	next.runner = newRunner(runnerConfig{
		name: t.Name, strategy: t.Strategy, sink: next.source, defaultPort: next.source.reconciler.defaultPort,
		discovery: strategy.Discovery{Self: next.source.reconciler.transport.Self, Logger: g.cfg.StrategyLog},
		calls:     g.cfg.Calls, publish: g.publish, log: g.cfg.Log,
	})
	g.spawn(func(ctx context.Context) { next.runner.run(ctx, before.runner) })

	all[i], g.topologies = next, all
	g.publish()
	return true
}

// sourceFor returns the source of a topology. It reuses the previous source, if there is one, unless the
// topology switches between the transport and the three functions. The caller holds mu.
func (g *Group) sourceFor(t Topology, previous source) source {
	g.tables.Lock()
	defer g.tables.Unlock()

	r := g.main
	if t.Funcs != nil {
		r = g.poolFor(t.Name, *t.Funcs)
	}
	defer r.wakeUp()

	if previous.reconciler == r {
		previous.listings.Inherit(t.Timing)
		return previous
	}
	if previous.reconciler != nil {
		previous.listings.Remove(time.Now())
		previous.reconciler.wakeUp()
	}

	s := source{r, plan.NewSource(t.Name, t.Timing)}
	r.table.Add(s.listings)
	return s
}

// Remove stops a topology. It returns false if there is none of that name.
func (g *Group) Remove(name string) bool {
	g.mu.Lock()
	defer g.mu.Unlock()

	i := slices.IndexFunc(g.topologies, func(r *running) bool { return r.name == name })
	if i < 0 {
		return false
	}

	r := g.topologies[i]
	g.topologies = slices.Delete(slices.Clone(g.topologies), i, i+1)
	r.runner.stop()
	r.source.reconciler.change(func() { r.source.listings.Remove(time.Now()) })
	g.publish()
	return true
}

// Leave ends the links of this node if it is removed.
func (g *Group) Leave() { g.main.change(g.main.table.Leave) }

// addReconciler starts the reconciler of a transport. The caller holds both locks, unless nothing runs yet.
func (g *Group) addReconciler(t transport.Transport, pool string) *reconciler {
	r := &reconciler{group: g, transport: t, pool: pool, wake: make(chan struct{}, 1)}
	r.standing.Joining = "no source has answered yet"
	r.table = plan.New(plan.Config{
		Pool: pool, Timing: g.cfg.Timing, ConnectTimeout: g.cfg.ConnectTimeout,
		Random: rand.Float64, WantedElsewhere: r.wantedElsewhere,
	})

	g.reconcilers = append(slices.Clip(g.reconcilers), r)
	g.spawn(r.run)
	return r
}

// holdsMembers reports whether a reconciler's nodes are members.
func (g *Group) holdsMembers(r *reconciler) bool { return g.main == nil || g.main == r }

// stepped passes on this node's standing after a step. Without a transport, the node has joined once
// one of the pools has, and stays joined.
func (g *Group) stepped(r *reconciler) {
	if !g.holdsMembers(r) {
		return
	}

	g.standing.Lock()
	defer g.standing.Unlock()
	g.tables.Lock()
	standing := r.standing
	g.poolJoined = g.main == nil && (g.poolJoined || standing.Joining == "")
	if g.poolJoined {
		standing = plan.Standing{}
	}
	g.tables.Unlock()

	g.cfg.SetStanding(standing)
}

func (g *Group) current() ([]*running, []*reconciler) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.tables.Lock()
	defer g.tables.Unlock()
	return g.topologies, g.reconcilers
}

// publish sends events. It signals a change even if there are none, because some changes have no event.
func (g *Group) publish(all ...status.Event) {
	for _, e := range all {
		g.events.publish(e)
	}
	g.changed.Ring()
}

// Changed returns a channel that is closed when the status may have changed.
func (g *Group) Changed() <-chan struct{} { return g.changed.Wait() }

// Events returns a channel with the current links and all later events. It is closed when ctx is done,
// or by EndEvents.
func (g *Group) Events(ctx context.Context) <-chan status.Event { return g.events.hub.Subscribe(ctx) }

// EndEvents ends all subscriptions.
func (g *Group) EndEvents() { g.events.hub.Close() }
