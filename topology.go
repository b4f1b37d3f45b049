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

// A Topology says how to find nodes, and optionally how to connect to them. Name and Strategy are required.
//
// A supervisor may have several topologies, but the mesh joins all their nodes into one cluster. To form groups
// within a cluster, use [WithRoles]. For a second cluster, start a second supervisor.
type Topology struct {
	// Name identifies the topology in logs, events and the status. It must be unique within the supervisor.
	Name string

	// Strategy discovers the nodes. It isn't copied, so don't change its slices or maps later.
	Strategy Strategy

	// Connect, Disconnect and ListNodes, "the three functions", replace the mesh with your own connections. You write
	// them, and the supervisor calls them. Set all three or none. You usually need to set [Topology.Self], too. The
	// strategy must return nodes with their ports.
	//
	//   - Connect opens a connection to n. If n is already connected, return nil. If n turns out to be this node,
	//     return [transport.ErrSelf]. After any other error, Connect is called again, with pauses of up to 30 seconds.
	//   - Disconnect closes the connection to n, which may be dead already. It is called when n is gone from all
	//     topologies. [WithRemoveGrace] and [WithHintTTL] set how long n must be missing first.
	//   - ListNodes returns the nodes that have a live connection. Use the same strings that were passed to Connect.
	//     Leave out dead connections, so that Connect is called again. If ListNodes fails, its previous result stays
	//     valid.
	//
	// Every node connects to every other node, so each pair normally has two connections. If you prefer one connection,
	// let ListNodes also return the nodes that have dialled in, so that the supervisor doesn't dial back.
	//
	// The functions must be safe for concurrent use, but calls for the same address never overlap. Use Connect's ctx
	// only for dialling, because it is cancelled when Connect returns. A panic counts as an error. Stopping the
	// supervisor doesn't call Disconnect, so close your connections after [Supervisor.Wait].
	//
	// [Supervisor.Owner], singletons and messages need the mesh. To have both the mesh and your own connections, use
	// two topologies. For example, one topology forms the mesh, and another connects to your databases. Only the nodes
	// of the mesh are then members.
	Connect    func(ctx context.Context, n Node) error
	Disconnect func(ctx context.Context, n Node) error
	ListNodes  func(ctx context.Context) ([]Node, error)

	// ListInterval is how often ListNodes is called, and so how long a lost connection may go unnoticed. Zero means
	// 5 seconds; the minimum is 1 ms.
	ListInterval time.Duration

	// Self keeps this node from connecting to itself. It is this node's address, exactly as the strategy lists it.
	// Don't set Self for the mesh, which recognises this node without help.
	//
	// You can also leave Self empty if the strategy never lists this node.
	Self Node
}

func (t Topology) hasFuncs() bool {
	return t.Connect != nil || t.Disconnect != nil || t.ListNodes != nil
}

func (t Topology) usesTransport() bool { return !t.hasFuncs() }

func (t Topology) withDefaults(log *slog.Logger) supervise.Topology {
	r := supervise.Topology{Name: t.Name, Strategy: t.Strategy}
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
