package runner

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/libcluster-go/cluster/internal/calls"
	"github.com/libcluster-go/cluster/internal/membership"
	"github.com/libcluster-go/cluster/internal/reconcile"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/funcs"
)

// A Topology is a valid topology with all defaults filled in.
type Topology struct {
	Name      string
	Strategy  strategy.Strategy
	Timing    membership.Timing
	Transport transport.Transport // nil if Funcs is set
	Funcs     *funcs.Config
}

// A Group runs the topologies of a supervisor.
type Group struct {
	base  Config
	set   *reconcile.Set
	turns calls.Turns // topologies with Funcs may have the same functions

	mu        sync.Mutex
	closed    bool
	running   []*running                  // in the order of the topologies; replaced, not changed
	shorthand map[string]*funcs.Transport // made from Funcs, by topology
}

type running struct {
	Topology

	runner *Runner
	source *reconcile.Source
}

// NewGroup returns a group without topologies. base has the settings that all runners share.
func NewGroup(base Config, set *reconcile.Set) *Group {
	return &Group{base: base, set: set, shorthand: map[string]*funcs.Transport{}}
}

// Close makes sure that Apply starts no more goroutines.
func (g *Group) Close() {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.closed = true
}

func (g *Group) current() []*running {
	g.mu.Lock()
	defer g.mu.Unlock()
	return g.running
}

// Apply replaces the topologies, which run until ctx is done. It takes over the slice, and returns
// false if the group is closed.
func (g *Group) Apply(ctx context.Context, topologies []Topology) bool {
	next := map[string]Topology{}
	for i, t := range topologies {
		t.Strategy = detach(t.Strategy)
		topologies[i], next[t.Name] = t, t
	}

	// Equal is user code, so the comparison is made without the lock, and repeated if another
	// Apply comes in between.
	for {
		before, unchanged := g.current(), map[string]bool{}
		for _, r := range before {
			t, stays := next[r.Name]
			unchanged[r.Name] = stays && t.Timing == r.Timing && same(r.Strategy, t.Strategy)
		}

		g.mu.Lock()
		closed, upToDate := g.closed, slices.Equal(before, g.running)
		if upToDate && !closed {
			g.replace(ctx, topologies, unchanged)
		}
		g.mu.Unlock()

		if upToDate || closed {
			return !closed
		}
	}
}

// replace starts, keeps and stops runners. The caller holds mu.
func (g *Group) replace(ctx context.Context, topologies []Topology, unchanged map[string]bool) {
	inUse := g.set.Transports()
	maps.DeleteFunc(g.shorthand, func(_ string, t *funcs.Transport) bool {
		return !slices.Contains(inUse, transport.Transport(t))
	})

	old := map[string]*running{}
	for _, r := range g.running {
		old[r.Name] = r
	}

	before := g.running
	g.running = nil
	for _, t := range topologies {
		if t.Funcs != nil {
			t.Transport = g.shorthandFor(t.Name, *t.Funcs)
		}

		r := old[t.Name]
		delete(old, t.Name)
		if !unchanged[t.Name] || r.Transport != t.Transport {
			r = g.start(ctx, t, r)
		}
		g.running = append(g.running, r)
	}

	for _, r := range old {
		r.runner.Stop()
		r.source.Remove()
	}
	if !slices.Equal(before, g.running) {
		g.base.Publish()
	}
}

// start runs a topology in place of before, which is nil if the topology is new.
func (g *Group) start(ctx context.Context, t Topology, before *running) *running {
	r := &running{Topology: t}

	var previous *Runner
	if before != nil {
		previous = before.runner
		previous.Stop()
		if before.Transport == t.Transport {
			r.source = before.source
			r.source.Inherit(t.Timing)
		} else {
			before.source.Remove()
		}
	}
	if r.source == nil {
		r.source = g.set.Add(t.Name, t.Timing, t.Transport, t.Funcs != nil)
	}

	cfg := g.base
	cfg.Name, cfg.Strategy, cfg.Sink, cfg.Discovery.Self = t.Name, t.Strategy, r.source, t.Transport.Self
	r.runner = Start(ctx, cfg, previous)
	return r
}

// unlessListed skips a Disconnect whose node was listed again while the call waited for its turn.
func (g *Group) unlessListed(disconnect func(context.Context, transport.Node) error) func(context.Context, transport.Node) error {
	return func(ctx context.Context, n transport.Node) error {
		if g.set.ListedInPool(n) {
			return fmt.Errorf("cluster: %s stays linked, because a topology lists it again", n)
		}
		return disconnect(ctx, n)
	}
}

// shorthandFor returns the transport of a topology with the three functions. Functions can't be
// compared, so it stays the same transport and calls the latest ones.
func (g *Group) shorthandFor(name string, c funcs.Config) *funcs.Transport {
	c.Connect, c.Disconnect = g.inTurn(c.Connect), g.inTurn(g.unlessListed(c.Disconnect))

	// The topology is valid, so neither call fails.
	if g.shorthand[name] == nil {
		g.shorthand[name], _ = funcs.New(c)
	} else {
		_ = g.shorthand[name].Reconfigure(c)
	}
	return g.shorthand[name]
}

func (g *Group) inTurn(f func(context.Context, transport.Node) error) func(context.Context, transport.Node) error {
	return func(ctx context.Context, n transport.Node) error {
		return g.turns.Do(ctx, n.Addr(), func() error { return f(ctx, n) })
	}
}

// Sources returns the status of each topology's source, without its nodes.
func (g *Group) Sources() []status.Topology {
	var all []status.Topology
	for _, r := range g.current() {
		all = append(all, r.runner.Status())
	}
	return all
}

// Status returns what is known about the topologies and their transports.
func (g *Group) Status() status.Status {
	st := status.Status{Topologies: []status.Topology{}}
	for _, r := range g.current() {
		t := r.runner.Status()
		r.source.Describe(&t)
		st.Topologies = append(st.Topologies, t)
		st.Self = cmp.Or(st.Self, r.Transport.Self())
	}
	g.set.Describe(&st)
	return st
}

// Transports returns the transports of the topologies, in their order and each once.
func (g *Group) Transports() []transport.Transport {
	var all []transport.Transport
	for _, r := range g.current() {
		if !slices.Contains(all, r.Transport) {
			all = append(all, r.Transport)
		}
	}
	return all
}

// Answered returns the transport of each topology whose source has given a believed answer.
func (g *Group) Answered() []transport.Transport {
	var all []transport.Transport
	for _, r := range g.current() {
		if !r.runner.Status().LastAnswer.IsZero() {
			all = append(all, r.Transport)
		}
	}
	return all
}

// NotJoined describes what keeps this node from having joined.
func (g *Group) NotJoined() []string {
	var missing []string
	for _, t := range g.Sources() {
		if t.State == status.SourceStarting {
			missing = append(missing, notAnswered(t))
		}
	}
	return append(missing, g.set.NotJoined()...)
}

// NotConverged describes what keeps the cluster from being complete.
func (g *Group) NotConverged() []string {
	var missing []string
	for _, t := range g.Sources() {
		if t.State != status.SourceOK {
			missing = append(missing, notAnswered(t))
		}
	}
	return append(missing, g.set.NotConverged()...)
}

func notAnswered(t status.Topology) string {
	return fmt.Sprintf("topology %q has not answered: %s", t.Name, cmp.Or(t.LastError, "it is being asked"))
}
