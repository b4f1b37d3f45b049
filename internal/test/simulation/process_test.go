package simulation_test

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/libcluster-go/cluster/transport/mesh/meshtest"
)

// stopTime is the 5 seconds of rule 8, and the time to close the links.
const stopTime = 7 * time.Second

// A process is one run of the service on a machine.
type process struct {
	world          *world
	machine        *machine
	host           *meshtest.Host
	node           cluster.Node
	addrs          []cluster.Node // node and its aliases
	started, ended time.Time
	killed         bool
	cancel         context.CancelFunc
	sup            *cluster.Supervisor
	model          model

	links  map[link]bool         // according to the events
	linked map[cluster.Node]bool // the nodes of those links
	logged map[string]int        // how often each line was logged since the last step

	pool    *pool        // only with the three functions
	peers   *meshChecker // only with the mesh
	service *service     // only in some worlds with the mesh
}

// A link is what events are about. Each topology with the three functions is a transport of its own.
type link struct {
	node      cluster.Node
	transport cluster.Transport
}

func (p *process) String() string { return fmt.Sprintf("%s (%s)", p.machine, p.host.IP()) }
func (p *process) running() bool  { return p.ended.IsZero() }

func (w *world) start(m *machine) {
	p := &process{
		world: w, machine: m, host: w.network.Boot(m.ip, m.publicIP()), started: time.Now(),
		node: nodeAt(m.ip), addrs: []cluster.Node{nodeAt(m.ip), nodeAt(m.publicIP()), nodeAt(m.hostName())},
		model: model{world: w, dropped: map[cluster.Node]time.Time{}, hadSince: map[cluster.Node]time.Time{}},
		links: map[link]bool{}, linked: map[cluster.Node]bool{}, logged: map[string]int{},
	}
	m.process = p
	w.updateNetwork()
	w.notef("%s starts", p)

	// The model never forgets a hint, so the TTL has to outlast the longest seed.
	options := []cluster.Option{cluster.WithLogger(slog.New(logChecker{process: p})), cluster.WithHintTTL(time.Hour)}
	if w.kind == overMesh {
		p.peers = newMeshChecker(p)
		options = append(options, cluster.WithMesh(p.host.Config(mesh.Config{
			Advertise: m.ip, Responders: map[string]mesh.Responder{"get": lookUp},
		})))
	} else {
		p.pool = newPool(p)
	}
	for _, s := range w.sources {
		p.addTopology(s)
	}

	// The lock stays held, so that no strategy or function runs before p is complete.
	ctx, cancel := context.WithCancel(w.t.Context())
	sup, err := cluster.Start(ctx, p.topologies(), options...)
	if err != nil {
		w.t.Fatal(err)
	}
	p.sup, p.cancel = sup, cancel
	w.processes = append(w.processes, p)
	if w.hasService {
		p.service = startService(ctx, p)
	}

	events := sup.Events(w.t.Context())
	w.tasks.Go(func() {
		for e := range events {
			p.observe(e)
		}
	})
}

// stop tells the process to stop. The channel is closed once it has.
func (p *process) stop() <-chan struct{} {
	w, stopped := p.world, make(chan struct{})
	p.ended = time.Now()
	p.cancel()

	w.tasks.Go(func() {
		defer close(stopped)
		err := p.sup.Wait() // a cut may keep peers from confirming the end

		w.mu.Lock()
		defer w.mu.Unlock()
		if took := time.Since(p.ended); took > stopTime {
			w.failf("rule 8: %s took %s to stop: %v", p, took, err)
		}
	})
	return stopped
}

func (p *process) addTopology(s *source) *topology {
	t := &topology{name: fmt.Sprint(s.name, len(p.model.topologies)), source: s, entries: map[cluster.Node]*entry{}}
	p.model.topologies = append(p.model.topologies, t)
	return t
}

func (p *process) removeTopology(t *topology) {
	t.removed = true
	t.startGrace()
}

func (p *process) applied() []*topology {
	return slices.DeleteFunc(slices.Clone(p.model.topologies), func(t *topology) bool { return t.removed })
}

func (p *process) topologies() (topologies []cluster.Topology) {
	for _, t := range p.applied() {
		next := cluster.Topology{Name: t.name, Strategy: watcher{p, t, t.revision}}
		if p.pool != nil {
			p.pool.attach(&next)
		}
		topologies = append(topologies, next)
	}
	return topologies
}

// observe checks an event.
func (p *process) observe(event cluster.Event) {
	p.world.mu.Lock()
	defer p.world.mu.Unlock()
	if !p.running() {
		return
	}

	switch e := event.(type) {
	case cluster.CurrentLinks:
		for _, n := range e.Nodes {
			p.connected(link{n, p.sup.Mesh()}) // the functions wait until start has subscribed
		}
	case cluster.NodeConnected:
		p.connected(link{e.Node, e.Transport})
	case cluster.NodeDisconnected:
		p.disconnected(link{e.Node, e.Transport})
		if p.peers != nil {
			p.peers.checkDisconnect(e)
		}
	}
}

func (p *process) connected(l link) {
	switch n := l.node; {
	case p.links[l]:
		p.world.failf("events: %s connected %s twice", p, n)
	case leadsTo(n, p):
		p.world.failf("rule 9: %s is linked with itself as %s", p, n)
	case p.pool != nil && !p.pool.everListed[n]:
		p.world.failf("functions: %s reports a link with %s, which ListNodes never listed", p, n)
	}
	p.links[l], p.linked[l.node] = true, true
}

func (p *process) disconnected(l link) {
	if !p.links[l] {
		p.world.failf("events: %s lost %s, which wasn't connected", p, l.node)
	}
	delete(p.links, l)
	p.world.lastDisconnect = time.Now()

	clear(p.linked)
	for l := range p.links {
		p.linked[l.node] = true
	}
}

// inspect runs between the steps, while all goroutines are blocked.
func (p *process) inspect() {
	p.model.expire()
	if got, want := p.sup.Nodes(), slices.Sorted(maps.Keys(p.linked)); !slices.Equal(got, want) {
		p.world.failf("events: Nodes of %s returns %v, but its events add up to %v", p, got, want)
	}

	if p.peers != nil {
		p.peers.inspect()
	} else {
		p.pool.checkRedials()
	}
}

func (p *process) checkSettled() {
	for _, t := range p.applied() {
		if t.source.condition == working && t.lastAnswer.Err != nil {
			p.world.failf("rule 7: %s hasn't run the strategy of %s again", p, t.name)
		}
	}

	if p.peers != nil {
		p.peers.checkSettled()
	} else {
		p.pool.checkSettled()
	}

	// A removal that was held back may have just happened.
	if p.service != nil && time.Since(p.world.lastDisconnect) > reaction {
		p.service.checkSettled()
	}
}

// A logChecker is the log handler of a process. It checks rule 11.
type logChecker struct {
	process *process
	attrs   string
}

func (logChecker) Enabled(_ context.Context, level slog.Level) bool { return level >= slog.LevelInfo }
func (l logChecker) WithGroup(string) slog.Handler                  { return l }

func (l logChecker) WithAttrs(attrs []slog.Attr) slog.Handler {
	return logChecker{l.process, l.attrs + fmt.Sprint(attrs)}
}

func (l logChecker) Handle(_ context.Context, r slog.Record) error {
	const maxRepeats = 4 // one step can make a link come and go a few times

	p, w := l.process, l.process.world
	line, details := r.Message+l.attrs, ""
	for a := range r.Attrs {
		if a.Key == "node" || a.Key == "topology" {
			line += " " + a.String()
		} else if w.verbose && a.Key != "stack" {
			details += " " + a.String()
		}
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	if w.verbose {
		w.notef("    %s: %s%s", p, line, details)
	}
	p.logged[line]++
	if p.running() && p.logged[line] > maxRepeats {
		w.failf("rule 11: %s keeps logging %q", p, line)
	}
	return nil
}
