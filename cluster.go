// Package cluster makes the instances of a service find each other, connect, and
// stay connected.
//
//	hosts := static.Strategy{Hosts: []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}}
//	sup, err := cluster.Start(ctx, []cluster.Topology{{Name: "web", Strategy: hosts}})
//
// A [Topology] is a set of nodes that belong together. Its [Strategy] discovers them.
// The [Supervisor] links them through a [Transport]: the encrypted TCP mesh of package
// transport/mesh by default, or three functions of your own.
//
// A failed lookup never disconnects a node, and a node that is wanted is dialled forever.
// DESIGN.md lists everything that always holds.
//
// [Supervisor.Members], [Supervisor.Owner] and [Supervisor.RunSingleton] divide work among the
// nodes. [Watch] is discovery alone, for programs that only want the list of nodes.
//
// # Concurrency
//
// All functions and methods may be called from any goroutine, including from strategies
// and transports; only [Supervisor.Wait] would wait for itself there. User code is never
// called while a lock is held. The Announce method of a [transport.Announcer] is the one exception
// to both rules.
package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/libcluster-go/cluster/internal/calls"
	"github.com/libcluster-go/cluster/internal/env"
	"github.com/libcluster-go/cluster/internal/membership"
	"github.com/libcluster-go/cluster/internal/runner"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// These aliases let most programs, including those with their own strategy, import only this
// package.
type (
	// Node names an instance of a service: "host:port" or "name@host:port".
	Node = transport.Node
	// Transport holds the links to other nodes.
	Transport = transport.Transport

	// Strategy discovers the nodes of one topology. [Poll] makes one from a function.
	Strategy = strategy.Strategy
	// Discovery connects a running strategy with its caller.
	Discovery = strategy.Discovery
	// Answer is everything that a source says at one moment.
	Answer = strategy.Answer
	// Poller is [Poll] for a lookup that returns a full [Answer].
	Poller = strategy.Poller

	// Status is everything that a supervisor knows at one moment.
	Status = status.Status
)

// Event and its types come from [Supervisor.Events]. Package status documents them.
type (
	// Event is one of the types below.
	Event = status.Event
	// Snapshot has the linked nodes, and is the first event.
	Snapshot = status.Snapshot
	// NodeConnected reports a new link.
	NodeConnected = status.NodeConnected
	// NodeDisconnected reports the end of a link.
	NodeDisconnected = status.NodeDisconnected
	// ConnectFailed reports a failed attempt to connect.
	ConnectFailed = status.ConnectFailed
	// DisconnectFailed reports a failed attempt to disconnect.
	DisconnectFailed = status.DisconnectFailed
	// StrategyFailed reports that a source can't be asked.
	StrategyFailed = status.StrategyFailed
	// StrategyRecovered reports that a source answers again.
	StrategyRecovered = status.StrategyRecovered
	// TransportReleased reports that a transport is no longer used.
	TransportReleased = status.TransportReleased
	// Lagged reports that the reader has missed events.
	Lagged = status.Lagged
)

// The causes of a [NodeDisconnected]. Package status documents them.
var (
	ErrLost    = status.ErrLost
	ErrLeft    = status.ErrLeft
	ErrMoved   = status.ErrMoved
	ErrRemoved = status.ErrRemoved
)

// Poll makes a strategy from a function that returns all nodes. It is called immediately and
// then once per interval. See [strategy.Poll] for timeouts, errors and empty answers.
func Poll(interval time.Duration, lookup func(ctx context.Context, self Node) ([]Node, error)) Strategy {
	return strategy.Poll(interval, lookup)
}

// Start runs the topologies until ctx is done or [Supervisor.Stop] is called. If an
// option or a topology is wrong, nothing runs, and the error names every mistake with
// its value and what would be right. The list may be empty, because
// [Supervisor.Apply] can add topologies later. If ctx is already done, the error wraps
// [ErrStopped] and the context's cause.
func Start(ctx context.Context, topologies []Topology, opts ...Option) (*Supervisor, error) {
	o, err := newOptions(opts)
	if err := errors.Join(err, validate(topologies)); err != nil {
		return nil, err
	}
	if ctx.Err() != nil {
		return nil, fmt.Errorf("%w before it started: %w", ErrStopped, context.Cause(ctx))
	}

	var own *mesh.Mesh
	if needsMesh(topologies, o) {
		own, err = listen(topologies, o)
		if err != nil {
			return nil, err
		}
		o.transport = own
	}

	s := newSupervisor(ctx, o, own)
	err = s.Apply(topologies)
	s.startMembers()
	go s.end()
	if err != nil {
		s.Stop()
		return nil, errors.Join(err, s.Wait())
	}
	return s, nil
}

// Run is [Start] followed by [Supervisor.Wait]. It returns nil after ctx is done and
// everything has ended.
func Run(ctx context.Context, topologies []Topology, opts ...Option) error {
	sup, err := Start(ctx, topologies, opts...)
	switch {
	case errors.Is(err, ErrStopped):
		return nil
	case err != nil:
		return err
	}
	return sup.Wait()
}

// Watch runs a strategy without a transport, and calls update with the sorted list of nodes after
// the first answer and after each change. The list includes this node if the source lists it.
// Watch announces nothing, so gossip, local and sqltable find only nodes that run a supervisor.
// update runs on the caller's goroutine and owns the slice; if it is slow, it skips lists.
//
// A failure removes no node. A node that is missing from complete answers leaves the list after the
// remove grace. With partial answers, it leaves after the hint TTL, which is one minute by default
// here. A node in an answer's Keep stays in the list, but doesn't enter it.
//
// The options may be [WithLogger], [WithRemoveGrace] and [WithHintTTL]. Watch returns nil after
// ctx is done and the strategy has returned. It fails like [Start] and [Supervisor.Wait].
func Watch(ctx context.Context, s Strategy, update func([]Node), opts ...Option) error {
	const name = "watch"
	o, err := newOptions(append([]Option{WithHintTTL(time.Minute)}, opts...))
	errs := []error{err, Topology{Name: name, Strategy: s}.validateStrategy()}
	if update == nil {
		errs = append(errs, errors.New("cluster: Watch got a nil function"))
	}
	if o != (options{log: o.log, timing: o.timing, connectTimeout: defaultConnectTimeout}) {
		errs = append(errs, errors.New("cluster: Watch connects to no node; want only the options WithLogger, WithRemoveGrace and WithHintTTL"))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}

	var c calls.Calls
	cfg := runner.Config{Name: name, Strategy: s, Discovery: Discovery{Logger: o.log}, Calls: &c, Log: queuedLogger(o.log, &c)}
	runner.Watch(ctx, cfg, o.timing, update)
	return waitForCalls(&c)
}

const (
	defaultRemoveGrace    = 30 * time.Second
	defaultHintTTL        = 10 * time.Minute
	defaultConnectTimeout = 5 * time.Second

	// maxConnectTimeout is practically unlimited, yet its multiples don't overflow.
	maxConnectTimeout = 365 * 24 * time.Hour
)

// An Option changes how a supervisor works.
type Option func(*options)

type options struct {
	transport      Transport
	mesh           *mesh.Config
	log            *slog.Logger
	timing         membership.Timing
	connectTimeout time.Duration
	manualReady    bool
}

// WithTransport sets the transport of the topologies that don't set their own. The caller
// closes it. Without it, Start makes a mesh, unless every topology has a transport.
func WithTransport(t Transport) Option { return func(o *options) { o.transport = t } }

// WithMesh sets up the mesh that Start makes. Secrets, Bind, Advertise and Cluster are
// taken from the environment if they are empty. Handlers and responders in c are in
// place before the first peer connects, so they may run before Start returns. If they need
// the supervisor, let them wait for a channel that you close once you have stored it.
func WithMesh(c mesh.Config) Option { return func(o *options) { o.mesh = &c } }

// WithLogger sets where the supervisor logs. Without it, or with nil, that is
// slog.Default.
func WithLogger(l *slog.Logger) Option { return func(o *options) { o.log = l } }

// WithRemoveGrace sets how long a node must be missing from a source's complete answers
// before it is disconnected. The default is 30 seconds; zero means immediately.
func WithRemoveGrace(d time.Duration) Option { return func(o *options) { o.timing.Grace = d } }

// WithHintTTL sets how long to keep dialling an unreachable node that is known only from
// partial answers or from a lost link. It counts from when the node was last listed or
// linked. The default is 10 minutes.
func WithHintTTL(d time.Duration) Option { return func(o *options) { o.timing.HintTTL = d } }

// WithConnectTimeout limits each call of Connect and Disconnect. The default is 5 seconds.
// After a slow Connect, the next one for that node gets twice the time that it took, up to
// eight times d.
func WithConnectTimeout(d time.Duration) Option { return func(o *options) { o.connectTimeout = d } }

func newOptions(opts []Option) (options, error) {
	o := options{
		timing:         membership.Timing{Grace: defaultRemoveGrace, HintTTL: defaultHintTTL},
		connectTimeout: defaultConnectTimeout,
	}
	for _, set := range opts {
		set(&o)
	}
	o.log = cmp.Or(o.log, slog.Default())
	o.connectTimeout = min(o.connectTimeout, maxConnectTimeout)

	errs := []error{checkDuration("WithHintTTL", o.timing.HintTTL), checkDuration("WithConnectTimeout", o.connectTimeout)}
	if o.timing.Grace != 0 {
		errs = append(errs, checkDuration("WithRemoveGrace", o.timing.Grace))
	}
	if o.transport != nil {
		errs = append(errs, checkTransport("cluster: the argument of WithTransport", o.transport))
	}
	if o.transport != nil && o.mesh != nil {
		errs = append(errs, errors.New("cluster: both WithTransport and WithMesh are given; use one of them"))
	}
	return o, errors.Join(errs...)
}

// checkDuration refuses durations without a unit, such as WithHintTTL(10).
func checkDuration(option string, d time.Duration) error {
	if d >= time.Millisecond {
		return nil
	}
	return fmt.Errorf("cluster: %s(%s): want at least 1ms, such as 5*time.Second", option, d)
}

// Start reads these environment variables for the fields that [WithMesh] leaves empty.
const (
	// EnvSecret is the secret that all nodes share. While it is being changed, it holds
	// several, separated by commas, with the new one first.
	EnvSecret = "CLUSTER_SECRET"
	// EnvName is the cluster's name, mesh.Config.Cluster. Nodes with different names
	// refuse each other.
	EnvName = "CLUSTER_NAME"
	// EnvBind is where to listen, mesh.Config.Bind.
	EnvBind = "CLUSTER_BIND"
	// EnvAdvertise is where other nodes reach this one, mesh.Config.Advertise.
	EnvAdvertise = "CLUSTER_ADVERTISE"
)

// SecretsFromEnvironment returns the secrets in [EnvSecret], for a mesh that you make
// yourself. If there are none, the error says how to make one.
func SecretsFromEnvironment() ([]string, error) { return env.Secrets() }
