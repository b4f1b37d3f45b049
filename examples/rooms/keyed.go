package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"slices"
	"sync"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/rpc"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// This file keeps one value for each key on the key's owner. It knows nothing about rooms, so copy it.
//
// Whenever the members change, each node collects the values that it now owns from every other member.
// A member gives them away only if it sees the same ready members, and then never uses them again. Until
// a node has collected from all, it serves the values that it has, and lets other keys wait. Afterwards
// it knows that a key without a value is new, so that costs no request.
//
// Every member must run the store, even one that is never ready. To limit it to the members with a role,
// add WithRole wherever this file calls Members, and set that Role in your methods. The other members
// then need only callOwner, and must not call waitEmpty.
//
// Values exist only in memory, and only once:
//
//   - A crash loses the values of that node. A link that breaks during a move loses those on their way.
//   - In a partition, each side begins the keys of the other side from nothing. When it heals, the value
//     that the owner already has stays, and the other one is lost. A node that freezes for more than
//     about 10 seconds counts as a partition.
//   - While a member can't be reached, keys without a value on their owner have to wait.

// errMoved means that the key's owner has changed, so the call has had no effect.
const errMoved = mesh.ErrorCode("moved")

const (
	batchBytes = 4 << 20 // a reply ends with the value that exceeds this
	retryTime  = 10 * time.Millisecond
)

// A store holds the values of the keys that this node owns. They are moved as JSON, and each must stay
// below 12 MiB, so that a reply fits into mesh.Config.MaxMessage.
type store[V any] struct {
	sup      *cluster.Supervisor
	handOver rpc.Method[collection, map[string]json.RawMessage]

	mu        sync.Mutex
	values    map[string]*V
	members   cluster.Members // by which this node serves and hands over
	collected bool            // from all of them
}

// A collection asks for the values of one owner.
type collection struct {
	Owner string   // its instance
	Ready []string // the instances of the ready members that it sees
}

// newStore returns an empty store. Call it between cluster.New and Start, and then call run.
func newStore[V any](sup *cluster.Supervisor, name string) (*store[V], error) {
	s := &store[V]{sup: sup, values: map[string]*V{}}
	s.handOver.Name = name + ".handover"
	return s, s.handOver.Serve(sup, s.give)
}

// with calls f with a key's value, which is zero at first. Calls take turns, so f must be quick.
// It fails with errMoved if this node doesn't own the key, or can't know its value yet.
func (s *store[V]) with(key string, f func(*V) error) error {
	s.mu.Lock()
	defer s.mu.Unlock()

	owner, _ := s.members.Owner(key) // there may be none yet
	if !owner.Self || s.values[key] == nil && !s.collected {
		return errMoved
	}

	if s.values[key] == nil {
		s.values[key] = new(V)
	}
	return f(s.values[key])
}

// callOwner is like the method's CallOwner, but also tries again while the value moves.
func callOwner[In, Out any](
	ctx context.Context, sup *cluster.Supervisor, method rpc.Method[In, Out], key string, in In,
) (Out, error) {
	for {
		out, err := method.CallOwner(ctx, sup, key, in)
		if !errors.Is(err, errMoved) || !sleep(ctx, retryTime) {
			return out, err
		}
	}
}

// run collects values after each change of the members, until ctx is done.
func (s *store[V]) run(ctx context.Context) {
	for range s.sup.WatchMembers(ctx) {
		for !s.collect(ctx, s.sup.Members()) && sleep(ctx, retryTime) {
			continue // nodes see different members for a moment after each change
		}
	}
}

// collect gets this node's values from all other members, and reports whether they have all answered.
func (s *store[V]) collect(ctx context.Context, members cluster.Members) bool {
	s.mu.Lock()
	s.collected = s.collected && slices.Equal(ready(members), ready(s.members))
	s.members = members
	done := s.collected || members.Self().State != transport.Ready
	s.mu.Unlock()
	if done {
		return true
	}

	request, complete := collection{members.Self().Instance, ready(members)}, true
	for _, m := range members.All() {
		if !m.Self && !s.collectFrom(ctx, m.Node, request) {
			complete = false
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	s.collected = complete
	return complete
}

func (s *store[V]) collectFrom(ctx context.Context, n cluster.Node, request collection) bool {
	for {
		// There is no deadline, because a reply that nobody waits for would lose its values. The call
		// ends with the link.
		batch, err := s.handOver.Call(ctx, s.sup, n, request)
		if err != nil || len(batch) == 0 {
			return err == nil
		}

		for key, data := range batch {
			if err := s.add(key, data); err != nil {
				log.Printf("the value of %q from %s is lost: %v", key, n, err)
			}
		}
	}
}

func (s *store[V]) add(key string, data []byte) error {
	value := new(V)
	if err := json.Unmarshal(data, value); err != nil {
		return err
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	if s.values[key] != nil {
		return errors.New("this node has one already")
	}
	s.values[key] = value
	return nil
}

// give hands another member the values that it now owns. No such value can still be on its way here, because
// this node finishes its own collection before it switches to the new list of members.
func (s *store[V]) give(_ context.Context, request collection) (map[string]json.RawMessage, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !slices.Equal(request.Ready, ready(s.members)) {
		return nil, errMoved
	}

	batch, size := map[string]json.RawMessage{}, 0
	for key, value := range s.values {
		if owner, _ := s.members.Owner(key); owner.Instance != request.Owner || size > batchBytes {
			continue
		}

		data, err := json.Marshal(value)
		if err != nil {
			return nil, err
		}
		batch[key], size = data, size+len(key)+len(data)
	}

	for key := range batch {
		delete(s.values, key)
	}
	return batch, nil
}

// waitEmpty waits until the other members have collected all values. Call it after Drain.
func (s *store[V]) waitEmpty(ctx context.Context) error {
	for {
		s.mu.Lock()
		left, collecting := len(s.values), s.members.Self().State != transport.Stopping
		s.mu.Unlock()

		if left == 0 && !collecting {
			return nil
		}
		stays := func(m transport.Member) bool { return m.State != transport.Stopping }
		nobodyLeft := !collecting && !slices.ContainsFunc(s.sup.Members().All(), stays)
		if nobodyLeft || !sleep(ctx, retryTime) {
			return fmt.Errorf("no member has taken the values of %d keys, so they are lost", left)
		}
	}
}

// ready returns the instances of the ready members, which decide the owners.
func ready(members cluster.Members) (instances []string) {
	for _, m := range members.All() {
		if m.State == transport.Ready {
			instances = append(instances, m.Instance)
		}
	}
	return instances
}

// sleep reports whether ctx has lasted for d.
func sleep(ctx context.Context, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-ctx.Done():
		return false
	}
}
