package cluster

import (
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"

	"github.com/libcluster-go/cluster/internal/members"
	"github.com/libcluster-go/cluster/transport"
)

// A Member is one running instance in the cluster. It has the fields Node, Instance,
// State, Identity, Meta, Self and Linked; see [transport.Member].
type Member = transport.Member

// The states of a [Member].
const (
	NotReady = transport.NotReady // it takes no work yet; see [Supervisor.WaitReady]
	Ready    = transport.Ready    // it owns keys
	Stopping = transport.Stopping // it finishes its work; see [Supervisor.Drain]
)

// ErrNoOwner means that a key has no owner because no member is ready.
var ErrNoOwner = members.ErrNoOwner

// Members are the members of the cluster at one moment: this node, its peers, and the
// nodes that those are linked with. So the two ends of one cut link see the same members,
// although they can't send to each other.
//
// A Members value never changes, and may be shared between goroutines. The zero value has
// no members.
type Members struct{ view *members.View }

// NewMembers returns the given members, for tests and for tools that compute owners
// outside of a cluster. Each needs only Node and State.
func NewMembers(all []Member) Members { return Members{members.NewView(slices.Clone(all))} }

func (m Members) get() *members.View {
	if m.view == nil {
		return members.NewView(nil)
	}
	return m.view
}

// All returns the members in every state, sorted by node. The caller owns the slice.
func (m Members) All() []Member { return slices.Clone(m.get().All) }

// Len returns the number of members in every state.
func (m Members) Len() int { return len(m.get().All) }

// Self returns this node. It is the zero Member if a filter has left this node out.
func (m Members) Self() Member { return m.get().Self() }

// Filter returns the members for which keep returns true, such as those with a role in their
// metadata. It allocates, so keep the result for many keys. Nodes agree on owners only if
// they keep the same members; don't filter by Linked or Self.
func (m Members) Filter(keep func(Member) bool) Members { return Members{m.get().Filter(keep)} }

// Owner returns the ready member that owns a key, which may be this node. It allocates nothing.
//
// The result depends only on the key and on the identities of the ready members, and is the
// same in every release. Keys are spread evenly by rendezvous hashing. When a member comes or
// goes, no key moves between the others. To keep a node's keys when its address changes, give
// it a unique mesh.Config.Name. That works once its previous instance is stopping or gone, which
// takes 11 seconds after a loss of power. A node that becomes ready sooner goes by its address.
//
// Owning a key is not exclusive. Nodes disagree for a moment after each change, and each side
// of a partition has its own owners.
//
// The error is [ErrNoOwner] if no member is ready. It wraps [errors.ErrUnsupported] if the
// transport doesn't know this node's name, or if Apply has replaced it; see [Supervisor.Members].
func (m Members) Owner(key string) (Member, error) {
	owner, err := m.get().Owner(key)
	if err != nil {
		return Member{}, err
	}
	return *owner, nil
}

// Owners returns n ready members for a key, or all if there are fewer. The first is the
// owner, and each takes over when those before it leave. It fails like [Members.Owner], and
// if n is less than 1.
func (m Members) Owners(key string, n int) ([]Member, error) { return m.get().Owners(key, n) }

// Members returns the current members. It is cheap enough to call for every request.
//
// If topologies have different transports, these are the members of the first one given to
// Start that carries states, as the mesh does. If none does, every linked node counts as ready.
// Apply can't change that choice. While it leaves only topologies on other transports, or adds the
// first one that carries states, keys have no owners, and calls of RunSingleton return an error.
func (s *Supervisor) Members() Members { return Members{s.members.View()} }

// WatchMembers yields the current members, and then the members after each change. A slow
// loop skips to the latest. The sequence ends when ctx is done or the supervisor stops.
func (s *Supervisor) WatchMembers(ctx context.Context) iter.Seq[Members] {
	return func(yield func(Members) bool) {
		view := s.members.Next(ctx, nil)
		for view != nil && yield(Members{view}) {
			view = s.members.Next(ctx, view)
		}
	}
}

// Owner is [Members.Owner] of the current members.
func (s *Supervisor) Owner(key string) (Member, error) { return s.Members().Owner(key) }

// Owners is [Members.Owners] of the current members.
func (s *Supervisor) Owners(key string, n int) ([]Member, error) { return s.Members().Owners(key, n) }

// WithManualReady keeps this node joining until the program calls [Supervisor.MarkReady], for
// example after it has registered its handlers or loaded its data.
func WithManualReady() Option { return func(o *options) { o.manualReady = true } }

// MarkReady lets this node become ready as soon as it has joined. It has no effect without
// [WithManualReady], or after Drain.
func (s *Supervisor) MarkReady() { s.members.MarkReady() }

// WaitReady waits until this node is ready. That is when it has joined, as in
// [Supervisor.WaitJoined], and a source has answered or a peer is linked. So nodes whose source
// fails don't each own all keys. [WithManualReady] delays it further.
//
// A node whose source answers, but that can't link with anybody, becomes ready alone and owns all
// keys. A wrong secret has that effect. Call [Supervisor.WaitNodes], too, if that would do harm.
//
// If ctx ends first, the error says what is missing. After Drain or Stop, it wraps [ErrStopped].
func (s *Supervisor) WaitReady(ctx context.Context) error {
	switch err := s.members.WaitReady(ctx); {
	case err == nil:
		return nil
	case errors.Is(err, members.ErrStopping):
		return stoppingError{}
	default:
		return fmt.Errorf("cluster: %w", err)
	}
}

// A stoppingError wraps ErrStopped, with a message that also fits a draining node.
type stoppingError struct{}

func (stoppingError) Error() string { return "cluster: this node is stopping or has stopped" }
func (stoppingError) Unwrap() error { return ErrStopped }

// Drain announces that this node is stopping, which can't be undone. Its keys and singletons
// move to other members, and /readyz fails, but it can still send and answer. Drain returns
// once its singletons have returned and, on a mesh, its peers have confirmed that they know. To
// stop without failing a request:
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
// A peer that has just gone silent delays Drain by up to mesh.Config.DownAfter, so allow more
// than that: 20 seconds with the default.
//
// The node is stopping even after an error. The error wraps the cause of ctx, [ErrStopped], or
// [errors.ErrUnsupported] if the transport can't tell the peers.
func (s *Supervisor) Drain(ctx context.Context) error {
	if s.ctx.Err() != nil {
		return fmt.Errorf("%w before Drain; give Start a context that outlives the signal, see context.WithoutCancel", ErrStopped)
	}

	err := s.members.Drain(ctx)
	if err != nil && s.ctx.Err() != nil {
		return fmt.Errorf("%w during Drain: %w", ErrStopped, err)
	}
	return err
}

// RunSingleton runs a function on one node of the cluster. It is not a lock: a node that is
// frozen or cut off overlaps with its successor until it notices, and every partition with
// minMembers members runs its own copy. If two copies must never run, use Raft or a lease in
// a database. When five processes were split into two and three, the function moved after 9 to
// 11 seconds. In 20 trials, the two copies overlapped by at most 0.8 seconds, including the 0.2
// seconds that the old one took to return. The overlap can be longer by up to
// mesh.Config.Heartbeat, and by the time for which a node is frozen. Copies can also overlap while
// a partition is incomplete, because its links fail or heal at different times.
//
// Call it on every node, with the same key and minMembers. The function runs while this node
// is the key's [Supervisor.Owner] and sees at least minMembers members in any state, itself
// included. Choose more than half of the cluster, so that only one side of a partition goes on.
// If fewer than minMembers are linked with this node, each start waits up to 3 seconds for links
// (mesh.Config.Heartbeat plus a second, if that is longer).
//
// The function should work until its context ends, and then return soon. The next owner starts
// only after it has returned, or after its node has left the members. If it returns early or
// panics, it is run again after a pause that doubles from 100 ms to 30 seconds.
//
// RunSingleton blocks. It returns nil once ctx is done or this node drains or stops, and the
// function has returned. Ending ctx doesn't move the key to another node; Drain and Stop do.
// Stop waits 5 seconds for the function, and Drain as long as its context allows.
//
// It fails if minMembers is less than 1, if this node already uses the key, or if 1,024 other calls
// are running on it. The error wraps [errors.ErrUnsupported] if the transport carries no claims, as
// with mesh.Config.NoPeerExchange, or if [Supervisor.Owner] fails that way.
func (s *Supervisor) RunSingleton(ctx context.Context, key string, minMembers int, run func(ctx context.Context)) error {
	var err error
	switch {
	case minMembers < 1:
		err = fmt.Errorf("minMembers is %d; want at least 1, because this node counts", minMembers)
	case run == nil:
		err = errors.New("the function is nil")
	default:
		err = s.members.RunSingleton(ctx, key, minMembers, run)
	}

	if err != nil {
		return fmt.Errorf("cluster: RunSingleton(%q): %w", key, err)
	}
	return nil
}

// startMembers makes the tracker, once the first topologies have been applied.
func (s *Supervisor) startMembers() {
	s.members = members.New(s.ctx, members.Config{
		Transports: s.runners.Transports, Default: s.opts.transport,
		LinksChanged: &s.changed, ManualReady: s.opts.manualReady, Log: s.log,
	})

	s.calls.Go(func() { s.join(s.ctx) })
}

// join tells the tracker that this node has joined, unless ctx ends before it has.
func (s *Supervisor) join(ctx context.Context) {
	if err := s.waitEstablished(ctx); err == nil {
		s.members.Joined()
	}
}

// updateState is join without waiting. Without it, a program could call Owner right after
// WaitJoined, before the background goroutine has made the node ready.
func (s *Supervisor) updateState() {
	ctx, cancel := context.WithCancel(s.ctx)
	cancel()
	s.join(ctx)
}
