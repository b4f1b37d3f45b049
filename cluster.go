// Package cluster makes the instances of a service find each other, connect, and
// stay connected.
//
//	hosts := static.Strategy{Hosts: []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}}
//	sup, err := cluster.Start(ctx, []cluster.Topology{{Name: "web", Strategy: hosts}})
//
// A [Topology] is a set of nodes that belong together. Its [Strategy] discovers them.
// The [Supervisor] links them through a transport: the encrypted TCP mesh of package
// transport/mesh by default. To use your own connections instead, set "the three functions" of a Topology:
// Connect, Disconnect and ListNodes.
//
// A failed lookup never disconnects a node, and a listed node is dialled forever.
// DESIGN.md lists everything that always holds.
//
// A supervisor is one node of one cluster, however many topologies find its [Members].
// [Supervisor.Owner] and [Supervisor.RunSingleton] divide work among them. [Watch] is discovery
// alone, for programs that only want a list of nodes.
//
// # Environment
//
// In all packages, a setting that is empty is taken from its variable:
//
//	CLUSTER_SECRET     the secret that all nodes share; while it changes, "new,old"
//	CLUSTER_NAME       the cluster's name; nodes with different names refuse each other
//	CLUSTER_NODE_NAME  this node's own name on a mesh, with which it keeps its keys at a new address
//	CLUSTER_BIND       where to listen; ":4370" by default
//	CLUSTER_ADVERTISE  where other nodes reach this one; detected by default
//
// # Concurrency
//
// All functions and methods may be called from any goroutine, including from strategies and
// transports. User code is never called while a lock is held. But don't call [Supervisor.Wait] from
// code that the supervisor runs, or [Supervisor.Drain] from a singleton: the call would wait for itself.
package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/async/calls"
	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/internal/plan"
	"github.com/libcluster-go/cluster/internal/supervise"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// Node names an instance of a service. It is a string: "host:port", or "name@host:port". If a strategy leaves
// out the port, the mesh uses 4370. [transport.Node] has its methods.
type Node = transport.Node

// A Strategy discovers the nodes of one topology. Use one from the directory strategy, make one from a function
// with [Poll], or implement the interface:
//
//	type Strategy interface {
//		Run(ctx context.Context, d Discovery) error
//	}
//
// Run looks for nodes, and passes what it finds to d.Report, until ctx is done. It may return nil earlier if there
// is nothing more to discover. After an error or a panic, Run is called again after a pause.
type Strategy = strategy.Strategy

// Discovery connects a running [Strategy] with the supervisor:
//
//	type Discovery struct {
//		Report   func(Answer) // passes on an answer; it never blocks, and any goroutine may call it
//		Self     func() Node  // returns this node, in case the strategy has to register it
//		Observer bool         // the caller is Watch, so register nothing
//		Logger   *slog.Logger
//	}
type Discovery = strategy.Discovery

// An Answer is everything that a source says at one moment. Most strategies need only these fields:
//
//	type Answer struct {
//		Nodes    []Node // to be linked; this node may be among them
//		Complete bool   // there are no other nodes, so those that are missing are dropped
//		Err      error  // the source can't be asked; no node is dropped
//	}
//
// [strategy.Answer] has the others, for sources that know which nodes are ready.
type Answer = strategy.Answer

// Poll makes a strategy from a function that returns all nodes. lookup is called immediately, and then once
// per interval. self is this node, in case lookup has to register it with the source.
//
// A node that lookup no longer returns is dropped after the time of [WithRemoveGrace]. An error drops no node.
//
// Don't use Poll for a source that lists only healthy nodes. A dropped node becomes not ready, fails its health
// check, and is never listed again. For such a source, or for an incomplete list, use a [strategy.Poller].
func Poll(interval time.Duration, lookup func(ctx context.Context, self Node) ([]Node, error)) Strategy {
	p := strategy.Poller{Interval: interval}
	if lookup != nil {
		p.Lookup = func(ctx context.Context, d Discovery) Answer {
			nodes, err := lookup(ctx, d.Self())
			return Answer{Nodes: nodes, Complete: err == nil, Err: err}
		}
	}
	return p
}

// New builds a supervisor and binds its port, but links no node until [Supervisor.Start]. In between,
// register handlers with [Supervisor.Mesh]; they may use the supervisor. If you don't start the supervisor,
// call [Supervisor.Stop] to release the port.
//
// The list may be empty, because [Supervisor.SetTopology] can add topologies later. If an option or a topology
// is wrong, the error names every mistake with its value and what would be right.
func New(topologies []Topology, opts ...Option) (*Supervisor, error) {
	o, err := newOptions(opts)
	if err := errors.Join(err, validate(topologies)); err != nil {
		return nil, err
	}

	if o.open == nil && needsMesh(topologies, o) {
		o.open = meshOpener(topologies, o.mesh)
	}
	s, err := newSupervisor(o)
	if err != nil {
		return nil, err
	}
	for _, t := range topologies {
		s.group.Set(t.withDefaults(o, s.log))
	}
	go s.run()
	return s, nil
}

// Start is [New] followed by [Supervisor.Start]. After an error, nothing runs.
func Start(ctx context.Context, topologies []Topology, opts ...Option) (*Supervisor, error) {
	sup, err := New(topologies, opts...)
	if err != nil {
		return nil, err
	}
	if err := sup.Start(ctx); err != nil {
		return nil, errors.Join(err, sup.Wait())
	}
	return sup, nil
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

// Watch runs a strategy without a transport, for load balancers and peer pickers. It calls update with
// the sorted nodes that can take requests, after the first answer and after each change. The list
// includes this node if the source lists it. update runs on the caller's goroutine and owns the slice. If
// update is slow, it gets only the latest list. To follow the members of a cluster, use
// [Supervisor.WatchMembers].
//
// A node leaves the list as soon as it appears in an answer's Unready, or is missing from a complete answer.
// If answers are partial, a node leaves once they have lacked it for the time of [WithHintTTL], which is
// one minute by default here. A failure removes no node. Watch announces nothing, so gossip, local and
// sqltable find only nodes that run a supervisor.
//
// The options may be [WithLogger] and [WithHintTTL]. Watch returns nil after ctx is done and the
// strategy has returned. It fails like [New] and [Supervisor.Wait].
func Watch(ctx context.Context, s Strategy, update func([]Node), opts ...Option) error {
	const name = "watch"
	o, err := newOptions(append([]Option{WithHintTTL(time.Minute)}, opts...))
	errs := []error{err, Topology{Name: name, Strategy: s}.validateStrategy()}
	if update == nil {
		errs = append(errs, errors.New("cluster: Watch got a nil function"))
	}
	forSupervisors := o.open != nil || o.mesh != nil || o.roles != nil ||
		o.timing.Grace != defaultRemoveGrace || o.connectTimeout != defaultConnectTimeout
	if forSupervisors {
		errs = append(errs, errors.New("cluster: Watch connects to no node; want only the options WithLogger and WithHintTTL"))
	}
	if err := errors.Join(errs...); err != nil {
		return err
	}

	var c calls.Calls
	cfg := supervise.Config{Timing: o.timing, Calls: &c, Log: queuedLogger(o.log, &c), StrategyLog: o.log}
	supervise.Watch(ctx, cfg, name, s, update)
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
type Option struct {
	opener // set by package memberlist

	apply func(*options)
}

type opener = hidden.Value[contract.Opener]

type options struct {
	open           contract.Opener // nil without a transport
	mesh           *mesh.Config
	log            *slog.Logger
	timing         plan.Timing
	connectTimeout time.Duration
	roles          []string
}

// WithMesh sets up the mesh. Without it, the mesh takes its settings from the environment, and there is no mesh if
// all topologies have the three functions.
func WithMesh(c mesh.Config) Option { return Option{apply: func(o *options) { o.mesh = &c }} }

// WithRoles gives this node roles, such as "worker", which the other members see; see
// [Members.WithRole]. A node may have up to 16, of 1 to 64 bytes each. Roles need a transport, such as the
// mesh; the three functions can't carry them.
func WithRoles(roles ...string) Option {
	return Option{apply: func(o *options) { o.roles = append(o.roles, roles...) }}
}

// WithLogger sets where the supervisor logs. Without it, or with nil, that is
// slog.Default.
func WithLogger(l *slog.Logger) Option { return Option{apply: func(o *options) { o.log = l }} }

// WithRemoveGrace sets how long a node must be missing from a source's complete answers
// before the source drops it. The default is 30 seconds; zero means immediately.
func WithRemoveGrace(d time.Duration) Option {
	return Option{apply: func(o *options) { o.timing.Grace = d }}
}

// WithHintTTL sets how long to keep dialling a hint: a node that is known only from partial answers or from
// a lost link. The time counts from when the node was last listed or linked. The default is 10 minutes.
func WithHintTTL(d time.Duration) Option {
	return Option{apply: func(o *options) { o.timing.HintTTL = d }}
}

// WithConnectTimeout limits each call of Connect and Disconnect. The default is 5 seconds.
// After a slow Connect, the next call for that node gets twice as long as the slow one took, up to eight
// times d.
func WithConnectTimeout(d time.Duration) Option {
	return Option{apply: func(o *options) { o.connectTimeout = d }}
}

func newOptions(opts []Option) (options, error) {
	o := options{
		timing:         plan.Timing{Grace: defaultRemoveGrace, HintTTL: defaultHintTTL},
		connectTimeout: defaultConnectTimeout,
	}
	for _, option := range opts {
		if option.apply != nil {
			option.apply(&o)
		}
		if open := hidden.Get(option); open != nil {
			o.open = open
		}
	}
	o.log = cmp.Or(o.log, slog.Default())
	o.roles = slices.Compact(slices.Sorted(slices.Values(o.roles)))
	o.connectTimeout = min(o.connectTimeout, maxConnectTimeout)

	errs := []error{checkDuration("WithHintTTL", o.timing.HintTTL), checkDuration("WithConnectTimeout", o.connectTimeout)}
	if o.timing.Grace != 0 {
		errs = append(errs, checkDuration("WithRemoveGrace", o.timing.Grace))
	}
	if o.open != nil && o.mesh != nil {
		errs = append(errs, errors.New("cluster: both memberlist.With and WithMesh are given; use one of them"))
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
