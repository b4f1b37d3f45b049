// Package cluster makes the instances of a service find each other, connect, and stay connected.
//
//	hosts := static.Strategy{Hosts: []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}}
//	sup, err := cluster.Start(ctx, []cluster.Topology{{Name: "web", Strategy: hosts}}) // needs CLUSTER_SECRET
//	…
//	for members := range sup.WatchMembers(ctx) {
//		fmt.Println(members.All())
//	}
//
// Each instance is a [Node], and runs a [Supervisor]. A [Strategy] finds the other nodes by asking a source, such
// as DNS. A [Topology] gives that strategy a name. The supervisor connects to the nodes, and reconnects after a
// failure. A failed lookup never disconnects a node. We call a connection a link, and the node at its other end a
// peer.
//
// By default, the links form the mesh: one encrypted TCP connection between each pair of nodes. To use your own
// connections instead, give the Topology "the three functions": Connect, Disconnect and ListNodes.
//
// # Where to go next
//
//   - To find nodes, use one of the strategy packages, such as strategy/dns, or pass your own function to [Poll].
//   - To divide work among the [Members], use [Supervisor.Owner] and [Supervisor.RunSingleton].
//   - To talk to other nodes, use [Supervisor.Mesh] or package rpc. To serve HTTP, use package web.
//   - To get only the list of nodes, without any links, use [Watch].
//   - To test your program on a cluster in memory, use package clustertest.
//
// DESIGN.md in the repository has the exact rules, and the reasons for them.
//
// # Environment
//
// Settings that your code leaves empty are read from these variables:
//
//	CLUSTER_SECRET     the secret that all nodes share; to change it, list both secrets: "new,old"
//	CLUSTER_NAME       the cluster's name; nodes with different names refuse each other
//	CLUSTER_NODE_NAME  a name that identifies this node even if its address changes
//	CLUSTER_BIND       where to listen; ":4370" by default
//	CLUSTER_ADVERTISE  where other nodes reach this one; detected by default
//
// # Concurrency
//
// All functions and methods may be called from any goroutine, including from your own callbacks. The exceptions are
// noted at [Supervisor.Wait] and [Supervisor.Drain].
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

// A Node is the address of one instance of a service, as a string: "host:port" or "name@host:port". If a strategy
// leaves out the port, the mesh dials port 4370. See [transport.Node] for the methods.
type Node = transport.Node

// A Strategy finds the nodes of one topology. Packages such as strategy/dns have ready-made strategies, and [Poll]
// makes one from a function. You can also implement the interface:
//
//	type Strategy interface {
//		Run(ctx context.Context, d Discovery) error
//	}
//
// Run calls d.Report with all the nodes that it knows: once at the start, and again after each change. It returns when
// ctx is done. If the list will never change, Run may return nil earlier. After an error or a panic, the supervisor
// pauses and calls Run again.
//
// Run may also keep going after a failed lookup. It then reports an [Answer] with Err set. Once the source works again,
// Run must report the nodes, even if they haven't changed.
type Strategy = strategy.Strategy

// Discovery connects a running [Strategy] with the supervisor:
//
//	type Discovery struct {
//		Report   func(Answer) // passes on an answer; it never blocks, and any goroutine may call it
//		Self     func() Node  // returns this node's address
//		Observer bool         // true under Watch: look for nodes, but don't announce this one
//		Logger   *slog.Logger
//	}
type Discovery = strategy.Discovery

// An Answer is the result of one lookup. These are its main fields:
//
//	type Answer struct {
//		Nodes        []Node // the nodes to connect to; this node may be among them
//		Complete     bool   // false if the source may have left out some nodes
//		HidesUnready bool   // the source lists only nodes that pass its health check
//		Err          error  // the lookup has failed; the previous nodes stay
//	}
//
// Set Complete if your source knows all nodes. A node then counts as gone once it has been missing for 30 seconds; see
// [WithRemoveGrace]. Without Complete, an answer only adds nodes; see [WithHintTTL].
//
// [strategy.Answer] explains all the fields.
type Answer = strategy.Answer

// Poll makes a strategy from a function that returns all nodes. It calls lookup immediately, and then once per
// interval. self is this node's address, in case lookup has to add it to a registry.
//
// If a node disappears from the results for 30 seconds, the supervisor treats it as gone; see [WithRemoveGrace]. After
// an error, the previous result stays valid.
//
// Some sources hide a node until it passes a health check. For those, use a [strategy.Poller] instead, and set
// HidesUnready in its answers.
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

// New makes a supervisor and opens its port, but connects to no node until [Supervisor.Start]. Between the two calls,
// you can register handlers, so that they miss no message. If you never start the supervisor, call [Supervisor.Stop] to
// close the port.
//
// The list of topologies may be empty; you can add some later with [Supervisor.SetTopology]. If options or topologies
// are invalid, New reports all of them in one error.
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
		s.group.Set(t.withDefaults(s.log))
	}
	go s.run()
	return s, nil
}

// Start makes this process a node of a cluster, until ctx is done. It returns immediately, and connects to the other
// nodes in the background. It is [New] followed by [Supervisor.Start]. If Start returns an error, it leaves nothing
// running.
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

// Run is like [Start], but blocks until ctx is done and the supervisor has stopped; see [Supervisor.Wait].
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

// Watch follows the nodes that a strategy finds, without connecting to them. Use it for load balancers and clients. To
// follow the members of a running cluster, use [Supervisor.WatchMembers].
//
// Watch calls update with the sorted nodes, after the first successful lookup and after each change. update runs on the
// caller's goroutine, and may keep the slice. If update is slow, it gets only the latest list.
//
// Some strategies return a complete list. If a node drops off that list, or is marked as unhealthy, Watch removes it
// immediately. Other strategies, such as gossip, may overlook a node. With those, Watch keeps a missing node for a
// minute; see [WithHintTTL]. A failed lookup removes no node. Watch doesn't announce this process to the other nodes.
//
// Watch blocks until ctx is done, and then returns nil. It accepts only the options [WithLogger] and [WithHintTTL]. It
// fails if an argument is invalid, or if the strategy is still running 10 seconds after ctx is done.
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

// WithMesh configures the mesh. Settings that you leave empty still come from the environment. This option also starts
// the mesh even if all topologies use your own connections.
func WithMesh(c mesh.Config) Option { return Option{apply: func(o *options) { o.mesh = &c }} }

// WithRoles gives this node roles, such as "worker", so that work can go to only some members; see [Members.WithRole].
// A node may have up to 16 roles, of 1 to 64 bytes each. Roles don't work if you use only your own connections.
func WithRoles(roles ...string) Option {
	return Option{apply: func(o *options) { o.roles = append(o.roles, roles...) }}
}

// WithLogger sets where the supervisor logs. The default, also for nil, is [slog.Default].
func WithLogger(l *slog.Logger) Option { return Option{apply: func(o *options) { o.log = l }} }

// WithRemoveGrace sets how long a node must be missing from its source before the supervisor treats it as gone. The
// wait guards against a source that briefly leaves out a node by mistake. The default is 30 seconds; zero means no
// wait.
//
// If you use your own connections, the supervisor calls Disconnect at the end of the wait.
//
// With the mesh, there are two cases. If the missing node has stopped, the supervisor gives up dialling it after the
// wait. If the missing node is still running, it stays in the cluster unless the conditions under "Removal" in
// DESIGN.md are met.
func WithRemoveGrace(d time.Duration) Option {
	return Option{apply: func(o *options) { o.timing.Grace = d }}
}

// WithHintTTL sets how long the supervisor remembers a node that the source no longer lists. A remembered node is
// dialled whenever its link is down. This option is for strategies that don't set Complete in their [Answer], such as
// gossip. Their answers are only hints, and can't show that a node is gone. The default is 10 minutes, or one minute
// for [Watch].
func WithHintTTL(d time.Duration) Option {
	return Option{apply: func(o *options) { o.timing.HintTTL = d }}
}

// WithConnectTimeout limits each attempt to connect to a node, or to disconnect it. The default is 5 seconds. If an
// attempt to connect times out, the next one gets a longer limit. The limit never exceeds 8×d.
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
