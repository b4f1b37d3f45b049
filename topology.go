package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"reflect"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/runner"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/funcs"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// A Topology is a set of nodes that belong together: how to discover them and how to
// link them. Start and Apply copy it.
type Topology struct {
	// Name identifies the topology in logs, events and the status. To
	// [Supervisor.Apply], the same name means the same topology.
	Name string

	// Strategy discovers the nodes.
	Strategy Strategy

	// Transport links the nodes. Nil means the three functions below if they are set,
	// otherwise the supervisor's transport. If several topologies share a transport,
	// a node is disconnected only when none of them wants it. The value must be
	// comparable, such as a pointer.
	Transport Transport

	// Connect, Disconnect and ListNodes are shorthand for a transport of package
	// transport/funcs, which documents how they are called. Set all three or none.
	// Only ListNodes says what is linked, so it must leave out dead connections. If
	// you hold no connections, use [Watch].
	//
	// Functions can't be compared, so topologies that set them are assumed to share
	// their connections: a node that any of them lists is not disconnected, and the
	// functions of a removed topology stay in use until such nodes are gone. For
	// independent pools, give each topology its own funcs.Transport.
	Connect    func(ctx context.Context, n Node) error
	Disconnect func(ctx context.Context, n Node) error
	ListNodes  func(ctx context.Context) ([]Node, error)

	// Self is this node, if the three functions are set. It is never connected.
	// Strategies that announce this node (gossip, local, sqltable) need it. It may be
	// empty if the source lists only other nodes.
	Self Node

	// RemoveGrace and HintTTL replace [WithRemoveGrace] and [WithHintTTL] for this
	// topology. Zero means the supervisor's; otherwise they must be at least 1 ms.
	RemoveGrace time.Duration
	HintTTL     time.Duration
}

func (t Topology) hasFuncs() bool {
	return t.Connect != nil || t.Disconnect != nil || t.ListNodes != nil
}

// usesDefault reports whether the topology has no transport of its own.
func (t Topology) usesDefault() bool { return t.Transport == nil && !t.hasFuncs() }

func (t Topology) withDefaults(o options, log *slog.Logger) runner.Topology {
	r := runner.Topology{Name: t.Name, Strategy: t.Strategy}
	r.Timing.Grace = cmp.Or(t.RemoveGrace, o.timing.Grace)
	r.Timing.HintTTL = cmp.Or(t.HintTTL, o.timing.HintTTL)

	if t.hasFuncs() {
		r.Funcs = &funcs.Config{
			Connect: t.Connect, Disconnect: t.Disconnect, ListNodes: t.ListNodes, Self: t.Self,
			Logger: log.With("topology", t.Name),
		}
	} else {
		r.Transport = cmp.Or(t.Transport, o.transport)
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
		for _, err := range []error{
			t.validateTransport(), t.validateSelf(), checkOverride("RemoveGrace", t.RemoveGrace), checkOverride("HintTTL", t.HintTTL),
		} {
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

func (t Topology) validateTransport() error {
	const lacks = "%s is nil; set all of Connect, Disconnect and ListNodes, or none"
	switch {
	case t.usesDefault():
		return nil
	case !t.hasFuncs():
		return checkTransport("Transport", t.Transport)
	case t.Connect == nil:
		return fmt.Errorf(lacks, "Connect")
	case t.Disconnect == nil:
		return fmt.Errorf(lacks, "Disconnect")
	case t.ListNodes == nil:
		return fmt.Errorf(lacks, "ListNodes")
	case t.Transport != nil:
		return fmt.Errorf("both Transport (%T) and the three functions are set; set one of the two", t.Transport)
	}
	return nil
}

func checkOverride(field string, d time.Duration) error {
	if d != 0 && d < time.Millisecond {
		return fmt.Errorf("%s is %s; want at least 1ms, or 0 for the supervisor's", field, d)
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

// checkTransport refuses a transport that topologies can't use.
func checkTransport(field string, t Transport) error {
	switch {
	case isNil(t):
		return fmt.Errorf("%s is a nil %T; leave it out for the default", field, t)
	case !reflect.ValueOf(t).Comparable():
		return fmt.Errorf("%s is a %T, which can't be compared, so topologies could not share it; use a pointer", field, t)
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

// needsMesh reports whether Start has to make a mesh. A supervisor that starts without
// topologies may get some later.
func needsMesh(topologies []Topology, o options) bool {
	if o.transport != nil {
		return false
	}
	return o.mesh != nil || len(topologies) == 0 || slices.ContainsFunc(topologies, Topology.usesDefault)
}

// listen makes the mesh that the options and the environment describe. The nodes that
// the topologies list help it to choose the address that it advertises.
func listen(topologies []Topology, o options) (*mesh.Mesh, error) {
	var c mesh.Config
	if o.mesh != nil {
		c = *o.mesh
	}

	if len(c.Secrets) == 0 && c.TLS == nil && !c.Insecure {
		secrets, err := SecretsFromEnvironment()
		if err != nil {
			return nil, fmt.Errorf("cluster: the mesh has no secret: %w", err)
		}
		c.Secrets = secrets
	}
	c.Cluster = cmp.Or(c.Cluster, os.Getenv(EnvName))
	c.Bind = cmp.Or(c.Bind, os.Getenv(EnvBind))
	c.Advertise = cmp.Or(c.Advertise, os.Getenv(EnvAdvertise))

	for _, t := range topologies {
		if lists, ok := t.Strategy.(strategy.Lister); ok && t.usesDefault() {
			nodes, _ := lists.Nodes() // Validate reports the error
			c.Toward = append(slices.Clip(c.Toward), nodes...)
		}
	}

	c.Logger = cmp.Or(c.Logger, o.log)
	m, err := mesh.Listen(c)
	if err != nil {
		return nil, fmt.Errorf("cluster: making a mesh from WithMesh, %s, %s, %s and %s: %w", EnvSecret, EnvName, EnvBind, EnvAdvertise, err)
	}
	return m, nil
}
