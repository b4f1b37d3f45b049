package cluster

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"

	"github.com/libcluster-go/cluster/transport"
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

	// Connect, Disconnect and ListNodes replace the transport: set all three or none.
	// The first two work like the methods of [Transport]. ListNodes returns the nodes
	// that are linked, by the names that Connect got; an error means that they are
	// unknown. It is called every 5 seconds and after each call of the other two.
	Connect    func(ctx context.Context, n Node) error
	Disconnect func(ctx context.Context, n Node) error
	ListNodes  func(ctx context.Context) ([]Node, error)

	// Self is this node, if the three functions are set. It is never connected. Empty
	// means that the strategy finds only other nodes.
	Self Node
}

// validate returns a copy of the topologies, or an error that names every mistake.
func validate(topologies []Topology) ([]Topology, error) {
	var errs []error
	valid := slices.Clone(topologies)
	for i, t := range topologies {
		if j := slices.IndexFunc(topologies, func(other Topology) bool { return other.Name == t.Name }); j < i && t.Name != "" {
			errs = append(errs, fmt.Errorf("cluster: topologies %d and %d are both named %q; give each its own Name", j, i, t.Name))
		}
		errs = append(errs, valid[i].validate(i))
	}
	return valid, errors.Join(errs...)
}

func (t *Topology) validate(i int) error {
	if t.Name == "" {
		return fmt.Errorf("cluster: topology %d (strategy %T) has no Name; set one, such as \"web\"", i, t.Strategy)
	}
	errs := []error{t.validateStrategy()}
	for _, err := range []error{t.validateTransport(), t.validateSelf()} {
		if err != nil {
			errs = append(errs, fmt.Errorf("cluster: topology %q: %w", t.Name, err))
		}
	}
	return errors.Join(errs...)
}

func (t *Topology) validateStrategy() error {
	if isNil(t.Strategy) {
		return fmt.Errorf("cluster: topology %q has no Strategy; set one, such as static.Strategy or cluster.Poll", t.Name)
	}
	v, ok := t.Strategy.(interface{ Validate() error })
	if !ok {
		return nil
	}
	if err := v.Validate(); err != nil {
		return fmt.Errorf("cluster: topology %q: strategy %T: %w", t.Name, t.Strategy, err)
	}
	return nil
}

func (t *Topology) hasFuncs() bool { return t.Connect != nil }

// usesDefault reports whether the topology has no transport of its own.
func usesDefault(t Topology) bool { return t.Transport == nil && !t.hasFuncs() }

func (t *Topology) validateTransport() error {
	set := []bool{t.Connect != nil, t.Disconnect != nil, t.ListNodes != nil}
	switch {
	case slices.Contains(set, true) && slices.Contains(set, false):
		return errors.New("only some of Connect, Disconnect and ListNodes are set; set all three, or none and a Transport")
	case t.hasFuncs() && t.Transport != nil:
		return fmt.Errorf("both Transport (%T) and the three functions are set; set one of the two", t.Transport)
	case t.Transport != nil:
		return checkTransport("Transport", t.Transport)
	}
	return nil
}

func (t *Topology) validateSelf() (err error) {
	if t.Self == "" {
		return nil
	}
	if !t.hasFuncs() {
		return fmt.Errorf("Self is %q, but a transport has its own; set Self only next to the three functions", t.Self)
	}
	if t.Self, err = transport.ParseNode(string(t.Self)); err != nil {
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
	return !r.IsValid() || r.Kind() == reflect.Pointer && r.IsNil()
}

// sameStrategy reports whether Apply can leave a running strategy alone.
func sameStrategy(running, next Strategy) bool {
	if e, ok := running.(interface{ Equal(Strategy) bool }); ok {
		return e.Equal(next)
	}
	return reflect.ValueOf(running).Comparable() && reflect.ValueOf(next).Comparable() && running == next
}
