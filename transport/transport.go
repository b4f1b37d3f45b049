// Package transport defines what strategies, topologies and transports share:
// the [Node] that names an instance of a service, and the [Transport] that holds
// the links to other nodes.
//
// Package transport/mesh is the default transport. Package transport/memory is
// an in-process one for tests. To write your own, implement [Transport], and run
// the suite of package transport/transporttest against it. The optional
// interfaces, such as [Reporter] and [Announcer], are for transports that know
// more than their own links.
package transport

import (
	"context"
	"errors"
	"slices"
	"time"
)

// A Transport holds the links to other nodes. The supervisor calls its methods
// from several goroutines at once, never while it holds a lock.
type Transport interface {
	// Self returns this node as others reach it now. It can change while the
	// transport runs, for example when a laptop joins another network. Empty
	// means that the transport doesn't know its own name.
	Self() Node

	// Connect links this node with n. It returns nil once every node that n
	// stands for is linked, including when they already were; a host name can
	// stand for several nodes. Connect returns soon after ctx is done, and may be
	// called again after any outcome. Its error may wrap [ErrSelf], [ErrPartial],
	// [ErrUnresolved] or [ErrUnwanted], which the supervisor treats specially.
	Connect(ctx context.Context, n Node) error

	// Disconnect closes the link with n. It returns nil if there was none. The
	// transport doesn't link n again, even if n dials, until Connect is called
	// with any name that leads to it, or n restarts.
	Disconnect(ctx context.Context, n Node) error

	// Links returns the current links, one for each linked node, without this
	// node. It must not block. The caller owns the slice.
	Links() []Link

	// Changed returns a new channel that receives a token after every change
	// that Self, Links or one of the optional interfaces shows. Several changes
	// may share one token. The transport serves the channel until ctx is done,
	// and never closes it.
	Changed(ctx context.Context) <-chan struct{}
}

// Next is the contract that replaces Transport and its optional interfaces.
type Next interface {
	// Self returns this node as others reach it now. It can change while the
	// transport runs, for example when a laptop joins another network. Empty
	// means that the transport doesn't know its own name.
	Self() Node

	// Connect links this node with n. It returns nil once every node that n
	// stands for is linked, including when they already were; a host name can
	// stand for several nodes. Connect returns soon after ctx is done, and may be
	// called again after any outcome. Its error may wrap [ErrSelf], [ErrPartial],
	// [ErrUnresolved] or [ErrUnwanted], which the supervisor treats specially.
	Connect(ctx context.Context, n Node) error

	// Disconnect closes the link with n. It returns nil if there was none. Either
	// side may link the two nodes again.
	Disconnect(ctx context.Context, n Node) error

	// Snapshot returns what the transport knows now. It must not block. The supervisor calls it
	// after each change, so it should take no more than linear time.
	Snapshot() Snapshot

	// Monitor calls changed once at its start, and then after each change of the snapshot, until
	// ctx is done. Traffic, round-trip times and the pairs that are apart don't count as changes.
	// changed never blocks and calls no method of the transport, so it may be called from any
	// goroutine, and under a lock.
	//
	// The supervisor runs Monitor on a goroutine of its own, from its start to its stop. So a
	// transport that has to poll does it here, and a transport may accept no links before. Calls may
	// overlap. Monitor returns when ctx is done, and doesn't call changed afterwards.
	Monitor(ctx context.Context, changed func())

	// Announce replaces this node's announcement, which is [NotReady] until the first call. The
	// next snapshot has it. Announce must not block, and calls don't overlap. After an error, the
	// previous announcement stays. A transport that carries no announcements, or no offers, refuses
	// them with an error that wraps [errors.ErrUnsupported].
	Announce(a Announcement) error

	// Sync waits until each of the present peers has seen this node's announcement or has lost its
	// link, and returns the instances of those that have seen it. The snapshot then has the offers
	// that each of those peers knew from its own peers at that moment. So if two nodes that are
	// linked, or have a peer in common, each announce a claim and then call Sync, at least one of
	// them sees the other's claim.
	//
	// Sync fails if ctx is done or the transport is closed. A transport that refuses offers only has
	// to send the announcement. One that carries no announcements returns [errors.ErrUnsupported].
	Sync(ctx context.Context) (answered []string, err error)
}

// A Link is the connection with one node.
type Link struct {
	// Node is the name that the peer advertises.
	Node Node `json:"node"`
	// Names are the other names by which Connect has reached the peer, such as a host name.
	// Names that now lead to another node are left out.
	Names []Node `json:"names,omitempty"`
	// Instance is new each time the peer starts, and stays the same when its
	// address changes. Empty means that the transport can't tell.
	Instance string `json:"instance,omitempty"`
	// Since is when the link was established.
	Since time.Time `json:"since,omitzero"`
	// RTT is the latest round-trip time. Zero means that it is unknown.
	RTT time.Duration `json:"rtt_ns,omitempty"`
}

// HasName reports whether n is the peer's own name, its address, or one of Names.
func (l Link) HasName(n Node) bool {
	return n == l.Node || string(n) == l.Node.Addr() || slices.Contains(l.Names, n)
}

// A Poller is a [Transport] that notices changes only by polling.
type Poller interface {
	// Poll looks for changes until ctx is done. The supervisor runs it on its own
	// goroutine while it uses the transport.
	Poll(ctx context.Context)

	// PollError returns why Links may be out of date, or nil. It must not block.
	PollError() error
}

// A Reporter is a [Transport] whose peers report the nodes that they are linked
// with. The supervisor dials those nodes, so one common node is enough for a
// full mesh.
type Reporter interface {
	// Reported returns the nodes that at least one linked peer reports as
	// linked, each once, without this node. Of each [Link], only Node and
	// Instance are set. Reported must not block. The caller owns the slice.
	Reported() []Link
}

// A PendingReporter is a [Reporter] whose reports arrive later than its links.
type PendingReporter interface {
	// Pending returns the peers whose first report has not arrived. Joining waits for them for
	// up to the connect timeout, since a peer may never report. Pending is called after every
	// change while this node joins. It must not block. The caller owns the slice.
	Pending() []Node
}

// A RemovalReporter is a [Reporter] whose nodes tell each other which running nodes their sources
// have dropped. That keeps such a node from staying in the cluster through nodes that started too
// late to see it listed. Neither method may block.
type RemovalReporter interface {
	// SetRemoved replaces the nodes that this one has removed, and takes over the slice. Of each
	// [Link], only Node and Instance are set. All present and future peers are told, except
	// those in the list.
	SetRemoved(removed []Link)

	// RemovedBy maps the instance of each linked peer to the instances that it has removed. It
	// may leave out the peers that have removed none. The caller owns the result.
	RemovedBy() map[string][]string
}

// An AgreementReporter is a [Transport] whose nodes compare which nodes they are linked
// with, so that each knows whether all of them see the same cluster.
type AgreementReporter interface {
	// Agreement returns the current state of the comparison. It must not block. The caller
	// owns the result.
	Agreement() Agreement
}

// An Agreement reports how far this node and its peers see the same cluster. Peers
// that can't compare are left out.
type Agreement struct {
	// Agreed is true if the latest digests of all linked peers match this
	// node's. A node without links agrees.
	Agreed bool

	// Diverged is true once the digests have differed for long enough to be
	// reported, and until they match again.
	Diverged bool

	// Apart returns the pairs of nodes that aren't linked with each other, sorted. Pairs with this
	// node are included. The list is bounded and may be incomplete. Apart is never nil, may be called
	// from any goroutine, and may take more than linear time.
	Apart func() []Pair
}

// A Pair is two different nodes, the smaller one first.
type Pair [2]Node

func (p Pair) String() string { return string(p[0]) + " and " + string(p[1]) }

// A DepartureReporter is a [Transport] that can distinguish a node that left from one
// that was lost.
type DepartureReporter interface {
	// Departed reports whether the last link with n ended on purpose: n announced
	// that it was stopping, or either side disconnected. It must not block.
	Departed(n Node) bool
}

// Errors that Connect may wrap, in addition to the transport's own.
var (
	// ErrSelf means that the name leads back to this node.
	ErrSelf = errors.New("transport: that node is this node itself")

	// ErrPartial means that the name stands for several nodes, of which some
	// are linked and some could not be reached.
	ErrPartial = errors.New("transport: some addresses of the name are linked and some are not")

	// ErrUnresolved means that the name could not be resolved. While a wanted
	// name is unresolved, the supervisor doesn't disconnect a node that it
	// once led to.
	ErrUnresolved = errors.New("transport: the name can't be resolved")

	// ErrUnwanted means that the other node refuses the link, so dialling it
	// again soon won't help.
	ErrUnwanted = errors.New("transport: the other node doesn't want this link")
)
