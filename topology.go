package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/funcs"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/internal/supervise"
	"github.com/libcluster-go/cluster/internal/tcpmesh"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// A Topology is a way to discover nodes, and optionally to link them.
//
// Topologies aren't groups: all nodes that the supervisor's transport links are members of one
// cluster, and share the keys. Use [WithRoles] for groups, or a second supervisor for a second cluster.
type Topology struct {
	// Name identifies the topology in logs, events and the status, and to [Supervisor.SetTopology] and
	// [Supervisor.RemoveTopology].
	Name string

	// Strategy discovers the nodes. It isn't copied, so don't change its slices or maps later.
	Strategy Strategy

	// Connect, Disconnect and ListNodes, "the three functions", link this topology's nodes through your own
	// connections. Set all three or none. If you hold no connections, use [Watch].
	//
	//   - Only ListNodes says what is linked, by the names that Connect got. It must leave out dead connections.
	//   - Connect and Disconnect may return before their work is done. ListNodes must show the effect within
	//     3 seconds, or else the call is repeated. Their context ends soon after they return.
	//   - Connect should return nil if the node is linked already, and [transport.ErrSelf] if it is this node.
	//   - Disconnect is called for each node that all sources have dropped, even a dead one.
	//   - Calls for one address never overlap, nor do calls of ListNodes. A panic counts as an error.
	//   - ListNodes gets 5 seconds, and more after a slow call. If it fails, its previous list stays valid.
	//   - A supervisor that stops disconnects no node. Close your connections after [Supervisor.Wait].
	//
	// If the supervisor also has a mesh, these nodes are a pool that your program uses, such as its databases,
	// and aren't members. Otherwise they are the members, but keys have no owners; see [Members.Owner].
	//
	// All topologies with the three functions are assumed to share their connections. For independent pools of
	// the same nodes, start a supervisor for each.
	Connect    func(ctx context.Context, n Node) error
	Disconnect func(ctx context.Context, n Node) error
	ListNodes  func(ctx context.Context) ([]Node, error)

	// ListInterval is the pause between regular calls of ListNodes, and so how long a lost link may go
	// unnoticed. Zero means 5 seconds; otherwise it must be at least 1 ms.
	ListInterval time.Duration

	// Self is this node, if the three functions are set. It is never connected.
	// Strategies that announce this node (gossip, local, sqltable) need it. It may be
	// empty if the source lists only other nodes; this node then isn't among its own members.
	Self Node
}

func (t Topology) hasFuncs() bool {
	return t.Connect != nil || t.Disconnect != nil || t.ListNodes != nil
}

func (t Topology) usesTransport() bool { return !t.hasFuncs() }

func (t Topology) withDefaults(o options, log *slog.Logger) supervise.Topology {
	r := supervise.Topology{Name: t.Name, Strategy: t.Strategy, Timing: o.timing}
	if t.hasFuncs() {
		r.Funcs = &funcs.Config{
			Connect: t.Connect, Disconnect: t.Disconnect, ListNodes: t.ListNodes, Self: t.Self,
			Interval: t.ListInterval, Logger: log.With("topology", t.Name),
		}
	}
	return r
}

// validate returns an error that names every mistake.
func validate(topologies []Topology) error {
	var errs []error
	index := map[string]int{}
	for i, t := range topologies {
		if t.Name == "" {
			errs = append(errs, fmt.Errorf("cluster: topology %d (strategy %T) has no Name; set one, such as \"web\"", i, t.Strategy))
			continue
		}
		if other, taken := index[t.Name]; taken {
			errs = append(errs, fmt.Errorf("cluster: topologies %d and %d are both named %q; give each its own Name", other, i, t.Name))
		}
		index[t.Name] = i

		errs = append(errs, t.validateStrategy())
		for _, err := range []error{t.validateFuncs(), t.validateSelf()} {
			if err != nil {
				errs = append(errs, fmt.Errorf("cluster: topology %q: %w", t.Name, err))
			}
		}
	}
	return errors.Join(errs...)
}

func (t Topology) validateStrategy() error {
	if isNil(t.Strategy) {
		return fmt.Errorf("cluster: topology %q has no Strategy; set one, such as static.Strategy or cluster.Poll", t.Name)
	}
	v, ok := t.Strategy.(strategy.Validator)
	if !ok {
		return nil
	}
	if err := v.Validate(); err != nil {
		return fmt.Errorf("cluster: topology %q: strategy %T: %w", t.Name, t.Strategy, err)
	}
	return nil
}

func (t Topology) validateFuncs() error {
	const lacks = "%s is nil; set all of Connect, Disconnect and ListNodes, or none"
	switch {
	case t.usesTransport() && t.ListInterval != 0:
		return fmt.Errorf("ListInterval is %s, but ListNodes is nil; set it only next to the three functions", t.ListInterval)
	case t.usesTransport():
		return nil
	case t.ListInterval != 0 && t.ListInterval < time.Millisecond:
		return fmt.Errorf("ListInterval is %s; want at least 1ms, or 0 for 5s", t.ListInterval)
	case t.Connect == nil:
		return fmt.Errorf(lacks, "Connect")
	case t.Disconnect == nil:
		return fmt.Errorf(lacks, "Disconnect")
	case t.ListNodes == nil:
		return fmt.Errorf(lacks, "ListNodes")
	}
	return nil
}

func (t Topology) validateSelf() error {
	if t.Self == "" {
		return nil
	}
	if !t.hasFuncs() {
		return fmt.Errorf("Self is %q, but a transport has its own; set Self only next to the three functions", t.Self)
	}
	if _, err := transport.ParseNode(string(t.Self)); err != nil {
		return fmt.Errorf("Self: %w", err)
	}
	return nil
}

// isNil reports whether v is nil, or an interface that holds a nil pointer.
func isNil(v any) bool {
	r := reflect.ValueOf(v)
	if r.Kind() == reflect.Pointer {
		return r.IsNil()
	}
	return v == nil
}

// needsMesh reports whether New has to make a mesh. A supervisor that starts without
// topologies may get some later.
func needsMesh(topologies []Topology, o options) bool {
	return o.mesh != nil || len(topologies) == 0 || slices.ContainsFunc(topologies, Topology.usesTransport)
}

// meshOpener returns the function that makes the mesh. config may be nil. The nodes that the topologies list
// help the mesh to choose the address that it advertises.
func meshOpener(topologies []Topology, config *mesh.Config) contract.Opener {
	var c mesh.Config
	if config != nil {
		c = *config
	}

	toward := &hidden.Ref(&c).Toward
	for _, t := range topologies {
		if lists, ok := t.Strategy.(strategy.Lister); ok && t.usesTransport() {
			nodes, _ := lists.Nodes() // Validate reports the error
			for _, listed := range nodes {
				if n, err := transport.ParseNodeWithPort(string(listed), mesh.Port); err == nil {
					*toward = append(slices.Clip(*toward), n)
				}
			}
		}
	}

	return func(log *slog.Logger) (contract.Transport, func() error, error) {
		c.Logger = cmp.Or(c.Logger, log)
		m, err := tcpmesh.New(c)
		if err != nil {
			return nil, nil, err
		}
		return m, m.Close, nil
	}
}
