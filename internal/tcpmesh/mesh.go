package tcpmesh

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"net/netip"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster/internal/async/logqueue"
	"github.com/libcluster-go/cluster/internal/async/ratelog"
	"github.com/libcluster-go/cluster/internal/async/signal"
	"github.com/libcluster-go/cluster/internal/async/tasks"
	"github.com/libcluster-go/cluster/internal/config/env"
	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/internal/tcpmesh/address"
	"github.com/libcluster-go/cluster/internal/tcpmesh/auth"
	"github.com/libcluster-go/cluster/internal/tcpmesh/link"
	"github.com/libcluster-go/cluster/internal/tcpmesh/peers"
	"github.com/libcluster-go/cluster/internal/tcpmesh/socket"
	"github.com/libcluster-go/cluster/internal/tcpmesh/stream"
	"github.com/libcluster-go/cluster/internal/tcpmesh/topics"
	"github.com/libcluster-go/cluster/internal/tcpmesh/view"
	"github.com/libcluster-go/cluster/internal/tcpmesh/wire"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

const (
	// drainTime is how long Close waits for requests and handlers.
	drainTime = 5 * time.Second
	// maxTick is the longest pause between two checks of the links, however long a heartbeat is.
	maxTick = 500 * time.Millisecond
	// addressCheck is how often a node looks at its interfaces and routes.
	addressCheck = 2 * time.Second
	// maxHandshakes limits the incoming handshakes in progress. At the limit, the mesh closes the
	// oldest connection from the IPv4 address or IPv6 /64 that has the most.
	maxHandshakes = 512
	// divergedAfter is how long nodes may disagree about their links before the log and the status say so.
	divergedAfter = 30 * time.Second
	// lookUpTimeout limits the lookups of Config.Toward.
	lookUpTimeout = 2 * time.Second
)

// A Mesh holds this node's links with all other nodes. It is the supervisor's [contract.Transport], and does the
// work of the program's [mesh.Mesh]. Its methods may be called from any goroutine, including from handlers.
type Mesh struct {
	public mesh.Mesh

	cfg   mesh.Config
	log   *ratelog.Logger // queues lines, so it may be used under a lock
	ctx   context.Context //nolint:containedctx // done once Close is called
	stop  context.CancelCauseFunc
	tasks *tasks.Group

	address *address.Advertiser
	names   *socket.Resolver
	auth    *auth.Authenticator
	gate    *socket.Gate
	dialer  *socket.Dialer
	links   *link.Options
	streams *stream.Set
	topics  *topics.Hub
	tracer  atomic.Pointer[mesh.Tracer]

	changed signal.Signal // rung when a peer comes, goes or answers a sync, or a slot becomes free
	started sync.Once

	unsent atomic.Int64 // see traffic

	mu          sync.Mutex
	self        atomic.Pointer[wire.Hello] // may be read without mu
	peers       *peers.Table
	slots       map[wire.Instance]slot
	view        *view.View
	monitors    map[*func()]bool // of the calls of Monitor
	refuseLinks bool             // from Announce

	loopback   atomic.Pointer[link.Link] // to this node itself, from its first use; may be read without mu
	noLoopback bool                      // it is too late to start one
}

// New returns a mesh that has bound its port, but accepts nothing until [Mesh.Start]. So you can
// register handlers first; nodes that dial meanwhile wait. If cfg is invalid, the error names the
// field, its value, and the valid values.
func New(cfg mesh.Config) (*Mesh, error) { return newOn(networkOf(hidden.Get(cfg).Network), cfg) }

// None returns the mesh of a supervisor that has none. It is closed from the start, with [mesh.ErrNoMesh].
func None() *Mesh {
	m := newMesh(networkOf(nil), mesh.Config{Logger: slog.Default(), MaxMessage: wire.MaxData})
	m.self.Store(&wire.Hello{})
	m.noLoopback = true
	m.stop(mesh.ErrNoMesh)
	m.topics.Close(mesh.ErrNoMesh)
	m.links.Inbox.Close()
	return m
}

// Public returns the mesh as programs see it.
func (m *Mesh) Public() *mesh.Mesh { return &m.public }

// Of is the reverse of [Mesh.Public].
func Of(public *mesh.Mesh) *Mesh { return hidden.Get(public).(*Mesh) }

// Log returns the logger of Config. It may be used under a lock.
func (m *Mesh) Log() *ratelog.Logger { return m.log }

// Listen is [New] followed by [Mesh.Start].
func Listen(cfg mesh.Config) (*Mesh, error) {
	m, err := New(cfg)
	if err == nil {
		m.Start()
	}
	return m, err
}

// Start makes the mesh accept peers. It may be called again. Connect and Monitor call it, and so does
// a supervisor when it starts.
func (m *Mesh) Start() {
	if m.ctx.Err() == nil {
		m.started.Do(func() { m.tasks.Go(m.serve) })
	}
}

func newOn(network network, cfg mesh.Config) (m *Mesh, err error) {
	if err := complete(&cfg); err != nil {
		return nil, err
	}

	m = newMesh(network, cfg)
	m.auth, err = auth.New(cfg.Secrets, cfg.TLS)
	if err != nil {
		return nil, err
	}
	if err := m.listen(network); err != nil {
		return nil, err
	}
	m.tasks.Go(m.watchLinks)
	m.tasks.Go(m.watchAddress)
	return m, nil
}

// newMesh returns a mesh without a port, a name or goroutines.
func newMesh(network network, cfg mesh.Config) *Mesh {
	m := &Mesh{cfg: cfg, dialer: socket.NewDialer(network.dial), peers: peers.NewTable(), slots: map[wire.Instance]slot{}}
	m.monitors = map[*func()]bool{}
	m.ctx, m.stop = context.WithCancelCause(context.Background())
	m.tasks = tasks.New()
	m.names = socket.NewResolver(m.ctx, lookUpWith(hidden.Get(cfg).Resolver), func(f func()) { m.tasks.GoNamed("Config.Resolver", f) })
	m.log = ratelog.New(logqueue.New(cfg.Logger, func(write func()) { m.tasks.GoNamed("Config.Logger", write) }))
	m.streams = stream.NewSet(m.ctx, stream.Options{Tasks: m.tasks, Wrap: nodeError, Local: func() net.Addr { return NodeAddr{m.Self()} }})
	m.links = m.linkOptions()
	m.topics = m.newTopics()
	*hidden.Ref(&m.public) = m
	return m
}

// listen opens the port, and sets this node's addresses and instance.
func (m *Mesh) listen(network network) error {
	bind, err := address.Bind(m.cfg.Bind)
	if err != nil {
		return err
	}
	listener, err := network.listen(m.ctx, bind)
	if err != nil {
		advice := "want an address of this machine"
		if socket.Is(err, syscall.EADDRINUSE) {
			advice = "set CLUSTER_BIND or Config.Bind to another port, or to 0 for a free one"
		}
		origin := env.Origin(m.cfg.Bind, "Config.Bind", env.Bind)
		return fmt.Errorf("mesh: %s %q can't be listened on; %s: %w", origin, m.cfg.Bind, advice, err)
	}
	m.gate = &socket.Gate{Listener: listener, Limit: maxHandshakes}
	m.address = &address.Advertiser{
		Configured: m.cfg.Advertise, Listen: socket.AddrPort(listener.Addr()), Toward: hidden.Get(m.cfg).Toward,
		Machine: network.machine, Watch: network.watch,
	}
	m.address.LookUp = func(host string) []netip.Addr {
		ctx, cancel := context.WithTimeout(m.ctx, lookUpTimeout)
		defer cancel()
		ips, _ := m.names.LookUp(ctx, host) // the name may not exist yet
		return ips
	}
	choice, err := m.address.Choose()
	if err != nil {
		return errors.Join(err, listener.Close())
	}
	self := wire.Hello{Min: wire.Version, Max: wire.Version, Cluster: m.cfg.Cluster, Limits: m.links.Inbox.Limits}
	self.Record = wire.Record{State: transport.NotReady, Meta: m.cfg.Meta}
	if len(self.Meta) > 0 {
		self.Revision = 1
	}
	_, _ = rand.Read(self.Instance[:])
	m.advertise(self, choice.Addrs)
	m.view = view.New(m.self.Load(), m.cfg.MaxPeers)
	m.log.Info("mesh is listening", "listen", m.address.Listen.String(), "advertise", strings.Join(choice.Addrs, " "), "why", choice.Why,
		"cluster", cmp.Or(m.cfg.Cluster, "not set; CLUSTER_NAME keeps clusters apart that share a secret"))
	return nil
}

// advertise sets this node's addresses. The caller holds mu, unless nothing runs yet.
func (m *Mesh) advertise(self wire.Hello, addrs []string) {
	self.Node, self.Addrs = named(m.cfg.Name, addrs[0]), addrs
	m.self.Store(&self)
}

// named joins a name, which may be empty, and an address.
func named(name, addr string) transport.Node {
	if name != "" {
		name += "@"
	}
	return transport.Node(name + addr)
}

// move switches to other addresses. The links end, and the next handshakes tell the peers the new
// ones. The caller holds mu.
func (m *Mesh) move(to address.Choice) {
	before := m.Self()
	if to.Addrs[0] == before.Addr() {
		return
	}
	m.advertise(*m.self.Load(), to.Addrs)
	m.view.Rename(m.Self())
	m.log.Info("this node has another address", "before", before, "advertise", m.Self(), "why", to.Why)
	for _, p := range m.peers.ByID {
		m.drop(p, reasonLost, refuse(codeNone, "the address of %s has changed to %s", before, m.Self()))
	}
	m.notify()
}

// watchLinks runs the timers of all links.
func (m *Mesh) watchLinks() {
	interval := min(m.cfg.Heartbeat/4, maxTick)
	for tick := time.Tick(interval); m.ctx.Err() == nil; {
		select {
		case <-tick:
			m.checkLinks(interval)
			m.tickTopics()
		case <-m.view.Timer.C:
			m.changeView(m.view.Flush)
		case <-m.view.RedialTimer.C:
			m.changeView(m.view.ExpireRedials)
		case <-m.ctx.Done():
		}
	}
	m.tickWhileDraining(interval)
}

// sleep waits for d. If ctx ends first, it returns the cause.
func sleep(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return context.Cause(ctx)
}

// Self returns this node's name, with the address that it currently advertises.
func (m *Mesh) Self() transport.Node {
	return m.self.Load().Node
}

// Cluster returns Config.Cluster, or the name that was taken from the environment.
func (m *Mesh) Cluster() string {
	return m.cfg.Cluster
}

// Addr returns the address that the mesh listens on.
func (m *Mesh) Addr() net.Addr {
	return m.gate.Addr()
}

// SetSecrets implements [mesh.Mesh.SetSecrets].
func (m *Mesh) SetSecrets(secrets []string) error {
	if err := m.ended(); err != nil {
		return err
	}
	if len(m.cfg.Secrets) == 0 {
		return errors.New("mesh: SetSecrets can't be used on a mesh without Config.Secrets")
	}
	if err := checkSecrets("SetSecrets", secrets); err != nil {
		return err
	}
	return m.auth.SetSecrets(secrets) // checkLinks does the rest
}

// SetMeta implements [mesh.Mesh.SetMeta].
func (m *Mesh) SetMeta(meta map[string]string) error {
	if err := checkMeta("SetMeta", meta); err != nil {
		return err
	}
	if err := context.Cause(m.ctx); err != nil {
		return err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	record := m.self.Load().Record
	if maps.Equal(record.Meta, meta) {
		return nil
	}

	record.Meta = maps.Clone(meta)
	m.setRecord(record)
	return nil
}

var _ contract.Transport = (*Mesh)(nil)
