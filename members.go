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

// Members are the nodes of the cluster at one moment: this node, its peers, and their peers. So a node stays a
// member when one of its links breaks.
//
// A Members value never changes, and may be shared between goroutines. The zero value has no members.
type Members struct{ view *members.View }

// NewMembers makes Members from a list, so that you can compute owners without a mesh: in a test, or from the nodes
// of [Watch]. Set each member's Node, and set its State to [transport.Ready]. The same list gives the same owners
// in every process.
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

// Self returns this node, or the zero Member if this node isn't among m.
func (m Members) Self() transport.Member { return m.get().Self() }

// WithRole returns the members that have a role; see [WithRoles]. Call Owner on the result to divide keys
// among only those members. WithRole is as cheap as [Supervisor.Members].
func (m Members) WithRole(role string) Members { return Members{m.get().WithRole(role)} }

// Filter returns the members for which keep returns true, such as those of one zone. It allocates, so reuse the
// result. Nodes agree on owners only if they keep the same members, so don't filter by Linked or Self.
func (m Members) Filter(keep func(transport.Member) bool) Members {
	return Members{m.get().Filter(keep)}
}

// Owner returns the ready member that is responsible for a key, which may be this node. Nodes that see the same
// members compute the same owner. Keys are spread evenly, and when a member comes or goes, no key moves between the
// others. Owner allocates nothing.
//
// A node that restarts at the same address gets its keys back. If its address may change, give it a unique
// CLUSTER_NODE_NAME.
//
// Owning a key is not a lock. Nodes disagree for a moment after each change, and each side of a network partition
// has its own owners. So discard cached state when a link is lost: another node may have owned your keys meanwhile.
//
// The error is [ErrNoOwner] if no member is ready. With only the three functions, it wraps [errors.ErrUnsupported];
// use the mesh, or [NewMembers].
func (m Members) Owner(key string) (transport.Member, error) {
	owner, err := m.get().Owner(key)
	if owner == nil {
		return transport.Member{}, cmp.Or(err, ErrNoOwner)
	}
	return *owner, nil
}

// Owners returns n ready members for a key, for example to hold its replicas, or all if there are fewer. The first
// is the owner, and the next takes over when it leaves. Owners fails like [Members.Owner], or if n is less than 1.
func (m Members) Owners(key string, n int) ([]transport.Member, error) {
	owners, err := m.get().Owners(key, n)
	if len(owners) == 0 {
		return nil, cmp.Or(err, ErrNoOwner)
	}
	return owners, nil
}

// Members returns the current members. It is cheap enough to call for every request.
//
// With only the three functions, the members are [Topology.Self] and the nodes of ListNodes. Each of those peers
// counts as ready.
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

// SetReady lets the program keep work away from this node. After SetReady(false), its keys and singletons move to
// other members, and the /readyz page of package web fails. Call it before [Supervisor.Start] if the program has to
// load data first, or later to take a faulty node out of service.
//
// SetReady(true) undoes that, but doesn't force the node to be ready; see [Supervisor.WaitReady]. SetReady doesn't
// wait for the peers to learn of the change.
func (s *Supervisor) SetReady(ready bool) { s.members.SetReady(ready) }

// Drain hands this node's keys and singletons to other members, so that the node can stop without failing requests.
// It returns once the peers know that this node is draining, its singletons have returned, and it has answered the
// mesh's current requests. The node can still send and answer afterwards, but never becomes ready again.
//
// Serve in package web calls Drain for you. Otherwise, stop like this:
//
//	sup, err := cluster.Start(context.WithoutCancel(ctx), topologies) // must outlive the signal
//	…
//	<-ctx.Done()
//	stopCtx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
//	defer cancel()
//	err = sup.Drain(stopCtx)
//	sup.Stop()
//	err = errors.Join(err, sup.Wait())
//
// A peer that has just died can delay Drain by 11 seconds, so allow more than that. Don't call Drain from a
// singleton: it would wait for itself. A [mesh.Responder] may call Drain, but must pass the context that it was called
// with.
//
// Even if Drain fails, the node never becomes ready again. The error wraps [context.Cause] if ctx ends first, or
// [ErrStopped] if the supervisor stops first. With only the three functions, it wraps [errors.ErrUnsupported]. Drain
// also fails if a link was lost while a singleton still ran here, because a second copy may have started.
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
// It is not a lock. A node that is frozen or cut off may still run the function when another node takes over. If
// two copies must never run, take a lease inside Run, as examples/postgres does.
type Singleton struct {
	// Name identifies the singleton in the cluster. It has 1 to 128 bytes.
	Name string

	// MinMembers lets only the larger side of a network partition run the singleton. A node runs it only while at
	// least this many connected nodes have called RunSingleton. The node counts itself. Choose a majority of your
	// largest cluster: if a rollout grows 3 nodes to 4, choose 3. Give all nodes the same value. Zero means 1; the
	// maximum is 65,535.
	MinMembers int

	// Rebalance spreads many singletons evenly, by moving some to a new node after it has been ready for a minute.
	// By default, a singleton stays where it runs.
	Rebalance bool

	// Run does the work until ctx ends, and must then return soon, because the next node waits for that. For a job
	// on a schedule, loop inside Run, as examples/job does.
	//
	// If Run returns early or panics, that is logged, and another node takes over. If no other node can, Run is
	// called again here, after a pause that grows from 100 ms to 30 seconds.
	Run func(ctx context.Context) error
}

// RunSingleton offers to run a singleton on this node. Call it on each node that can do the work, and one of the
// ready ones runs it. [Supervisor.Status] shows which, or why none does. RunSingleton may be called before
// [Supervisor.Start].
//
// It blocks until ctx is done or this node drains or stops. It then waits for Run, and returns nil. This node counts
// towards MinMembers only until ctx ends, and the next node may need that count to take over. So if a signal triggers
// Drain, pass a context that outlives the signal.
//
// It fails if a field is invalid, or if this node already has a singleton of that name. A node may have up to 1,024
// singletons. Without the mesh, the error wraps [errors.ErrUnsupported]. Errors are also logged, so you can call it
// with a go statement.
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
