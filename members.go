package cluster

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"math"
	"slices"

	"github.com/libcluster-go/cluster/internal/members"
	"github.com/libcluster-go/cluster/transport"
)

// ErrNoOwner means that a key has no owner because no member is ready.
var ErrNoOwner = errors.New("cluster: the key has no owner, because no member is ready")

// Members are the members of the cluster at one moment: this node, its peers, and their peers. So the two
// ends of one cut link see the same members, although they can't send to each other.
//
// A Members value never changes, and may be shared between goroutines. The zero value has
// no members.
type Members struct{ view *members.View }

// NewMembers returns the given members, to compute owners without a mesh: from the nodes of [Watch], or in a
// test. Each needs only Node and State. Programs agree on the owners as long as they give the same members.
func NewMembers(all []transport.Member) Members { return Members{members.NewView(slices.Clone(all))} }

func (m Members) get() *members.View {
	if m.view == nil {
		return &members.View{}
	}
	return m.view
}

// All returns the members in every state, sorted by node. The caller owns the slice.
func (m Members) All() []transport.Member { return slices.Clone(m.get().All) }

// Len returns the number of members in every state.
func (m Members) Len() int { return len(m.get().All) }

// Self returns this node. It is the zero Member if a filter has left this node out, or if the three functions
// link the members and [Topology.Self] is empty.
func (m Members) Self() transport.Member { return m.get().Self() }

// WithRole returns the members that have a role; see [WithRoles]. Call Owner on the result to divide keys
// among only those members. WithRole is as cheap as [Supervisor.Members].
func (m Members) WithRole(role string) Members { return Members{m.get().WithRole(role)} }

// Filter returns the members for which keep returns true, such as those with a zone in their
// metadata. It allocates, so keep the result for many keys. Nodes agree on owners only if
// they keep the same members; don't filter by Linked or Self.
func (m Members) Filter(keep func(transport.Member) bool) Members {
	return Members{m.get().Filter(keep)}
}

// Owner returns the ready member that owns a key, which may be this node. It allocates nothing.
//
// The result depends only on the key and on the identities of the ready members, and is the
// same in every release. Keys are spread evenly by rendezvous hashing. When a member comes or
// goes, no key moves between the others.
//
// A member's identity is its address, unless it has a unique name: CLUSTER_NODE_NAME, or mesh.Config.Name. So
// set a name if a node should keep its keys when it restarts at another address. The name is free once the
// previous instance is stopping or gone, which takes 11 seconds after a loss of power. If the name is still taken
// when the new instance becomes ready, that instance uses its address until it restarts.
//
// Owning a key is not exclusive. Nodes disagree for a moment after each change, and each side
// of a partition has its own owners. A node that is cut off isn't told that another has owned its keys in
// the meantime. So discard cached state when a link is lost.
//
// The error is [ErrNoOwner] if no member is ready. It wraps [errors.ErrUnsupported] if the three functions link
// the members, because they don't tell the nodes each other's names and states. Add a topology without them,
// which makes a mesh, or give the nodes from [Watch] to [NewMembers].
func (m Members) Owner(key string) (transport.Member, error) {
	owner, err := m.get().Owner(key)
	if owner == nil {
		return transport.Member{}, cmp.Or(err, ErrNoOwner)
	}
	return *owner, nil
}

// Owners returns n ready members for a key, or all if there are fewer. The first is the
// owner, and each takes over when those before it leave. It fails like [Members.Owner], and
// if n is less than 1.
func (m Members) Owners(key string, n int) ([]transport.Member, error) {
	owners, err := m.get().Owners(key, n)
	if len(owners) == 0 {
		return nil, cmp.Or(err, ErrNoOwner)
	}
	return owners, nil
}

// Members returns the current members. It is cheap enough to call for every request.
//
// The nodes of a topology with the three functions are members only if the supervisor has no
// transport. Every linked node then counts as ready, and keys have no owners.
func (s *Supervisor) Members() Members { return Members{s.members.View()} }

// WatchMembers yields the current members, and then the members after each change. A slow
// loop skips to the latest. The sequence ends when ctx is done or the supervisor stops.
func (s *Supervisor) WatchMembers(ctx context.Context) iter.Seq[Members] {
	return func(yield func(Members) bool) {
		var last *members.View
		for ctx.Err() == nil && !s.stopped() {
			stepped := s.members.Stepped()
			if view := s.members.View(); !view.Equal(last) {
				last = view
				if !yield(Members{view}) {
					return
				}
			}

			select {
			case <-stepped:
			case <-ctx.Done():
			case <-s.life.Done():
			}
		}
	}
}

// Owner is [Members.Owner] of the current members.
func (s *Supervisor) Owner(key string) (transport.Member, error) { return s.Members().Owner(key) }

// Owners is [Members.Owners] of the current members.
func (s *Supervisor) Owners(key string, n int) ([]transport.Member, error) {
	return s.Members().Owners(key, n)
}

// SetReady lets the program keep work away from this node. After SetReady(false), the node is not ready:
// its keys and singletons move to other members, and /readyz fails. Call it between [New] and
// [Supervisor.Start] if the program has to load its data first, or later to take a faulty node out of
// service.
//
// SetReady(true) only undoes SetReady(false); [Supervisor.WaitReady] lists what else a node needs. When
// SetReady returns, Members has the new state, but the peers may not know it yet.
func (s *Supervisor) SetReady(ready bool) { s.members.SetReady(ready) }

// Drain announces that this node is stopping, which can't be undone. Its keys and singletons
// move to other members, and /readyz fails, but the node can still send and answer. Drain returns once this
// node's singletons have returned. On a mesh, it also waits until the peers have confirmed the announcement,
// and then for the requests that this node is answering at that moment. Later requests don't prolong the wait.
//
// Serve in package web stops an HTTP server in the right order. In outline, it does this:
//
//	sup, err := cluster.Start(context.WithoutCancel(ctx), topologies) // outlives the signal
//	…
//	<-ctx.Done()
//	stopCtx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
//	defer cancel()
//	sup.Drain(stopCtx)
//	time.Sleep(delay) // until the load balancer has noticed
//	server.Shutdown(stopCtx)
//	sup.Stop()
//	sup.Wait()
//
// A responder may call Drain if it passes its own context, or one derived from it. Don't call Drain from a
// singleton's function, because it would wait for itself.
//
// A peer that has just gone silent delays Drain by up to mesh.Config.DownAfter, so allow more
// than that: 20 seconds with the default.
//
// The node is stopping even after an error. The error wraps the cause of ctx, [ErrStopped], or
// [errors.ErrUnsupported] if the transport can't tell the peers. Drain also fails if a link was lost
// while a singleton was still running here, because a second copy may then have started.
func (s *Supervisor) Drain(ctx context.Context) error {
	if s.stopped() {
		return fmt.Errorf("%w before Drain; give Start a context that outlives the signal, such as "+
			"context.WithoutCancel(ctx)", ErrStopped)
	}

	err := errors.Join(s.members.Drain(ctx), s.mesh.AwaitRequests(ctx))
	if err != nil && s.stopped() {
		return fmt.Errorf("%w during Drain: %w", ErrStopped, err)
	}
	return err
}

// A Singleton is a function that runs on one node of the cluster.
//
// It is not a lock. A node that is frozen or cut off may still run the function when another node takes
// over. The overlap lasts up to 2 seconds, or mesh.Config.Heartbeat if that is longer, plus the duration of the
// freeze, plus the time that Run takes to return. If two copies must never run, take a lease inside Run, as
// examples/postgres does, or use Raft.
type Singleton struct {
	// Name identifies the singleton in the cluster. It has 1 to 128 bytes.
	Name string

	// MinMembers is a quorum: a node runs the singleton only while it is linked with this many nodes that
	// offer it, counting itself. Every side of a partition with that many runs its own copy. So choose more
	// than half of the largest number of nodes that ever offer the singleton, including the extra ones of a
	// rollout. With a smaller value, the singleton survives more crashes; see the table in examples/job.
	// Give all nodes the same value. Zero means 1; the maximum is 65,535.
	MinMembers int

	// Rebalance spreads many singletons evenly. Nodes are ranked by a hash of the singleton's name, and the
	// singleton moves once a node with a higher rank has been able to run it for a minute. By default, a
	// singleton stays where it runs.
	Rebalance bool

	// Run should work until ctx ends, and then return soon. No other node starts the singleton until Run
	// has returned, or this node is no longer a member.
	//
	// Run is not a job that is done once: to run one on a schedule, loop inside Run, as examples/job does.
	// If Run returns before ctx ends, with or without an error, or panics, that is logged, and another node
	// takes over. Even with Rebalance, this node calls Run again only if no other node can. It first pauses,
	// for a time that doubles from 100 ms to 30 seconds.
	Run func(ctx context.Context) error
}

// RunSingleton offers to run a singleton on this node. Call it on each node that can do the work. The
// singleton runs on one of those nodes that is ready. [Supervisor.Status] shows where it runs, or why it
// doesn't. It may be called before [Supervisor.Start].
//
// RunSingleton blocks. It returns nil once ctx is done or this node drains or stops, and Run has
// returned. Stop waits 5 seconds for Run, and Drain as long as its context allows. A draining node counts
// towards MinMembers until it stops, unless ctx ended before Drain was called. So if you drain on a
// signal, don't pass the signal's context here.
//
// It fails if a field is invalid, if this node already offers that name, or if it offers 1,024 others.
// The error wraps [errors.ErrUnsupported] if the transport carries no singletons, as with the three
// functions and memberlist. The error is also logged, so RunSingleton may be
// called with a go statement.
func (s *Supervisor) RunSingleton(ctx context.Context, singleton Singleton) error {
	const maxName = 128

	var err error
	switch {
	case singleton.Name == "" || len(singleton.Name) > maxName:
		err = fmt.Errorf("the field Name has %d bytes; want 1 to %d", len(singleton.Name), maxName)
	case singleton.MinMembers < 0 || singleton.MinMembers > math.MaxUint16:
		err = fmt.Errorf("MinMembers is %d; want 1 to %d, or 0 for 1", singleton.MinMembers, math.MaxUint16)
	case singleton.Run == nil:
		err = errors.New("the field Run is nil; want a function that works until its context ends")
	default:
		singleton.MinMembers = max(singleton.MinMembers, 1)
		err = s.members.RunSingleton(ctx, members.Singleton(singleton))
	}

	if err == nil {
		return nil
	}

	err = fmt.Errorf("cluster: singleton %.140q: %w", singleton.Name, err)
	if !s.stopped() { // a go statement would discard the error
		s.log.Error("can't offer a singleton", "error", err)
	}
	return err
}
