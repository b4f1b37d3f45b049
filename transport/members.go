package transport

import (
	"context"
	"time"
)

// A State is a stage in a member's life cycle.
type State string

// The states, in the order in which a member goes through them. It may skip Ready.
const (
	// Joining means that the member has started, but takes no work yet.
	Joining State = "joining"
	// Ready means that the member takes work. Only ready members own keys.
	Ready State = "ready"
	// Stopping means that the member finishes its work and wants no more.
	Stopping State = "stopping"
)

// A Member is one running instance in the cluster, as this node sees it.
type Member struct {
	// Node is the name that the member advertises.
	Node Node `json:"node"`
	// Instance is new each time the member starts. Empty means that the transport
	// can't tell.
	Instance string `json:"instance,omitempty"`
	// State is the last state that the member is known to have announced.
	State State `json:"state"`
	// Identity decides which keys the member owns. It is the part of Node before
	// the @, or the address if the member has no name or shares it. It is empty
	// until the member becomes ready, and doesn't change afterwards.
	Identity string `json:"identity,omitempty"`
	// Meta is the member's metadata, such as mesh.Config.Meta. Don't change it.
	Meta map[string]string `json:"meta,omitempty"`
	// Self is true for this node.
	Self bool `json:"self,omitempty"`
	// Linked is true for this node and for its peers. It is false for a member that
	// only other nodes are linked with; sending to that member fails.
	Linked bool `json:"linked"`
}

// A Claim says that a node runs a singleton, or is about to. It is a hash of the
// singleton's key.
type Claim uint64

// An Announcement is what a node tells the other members about itself.
type Announcement struct {
	// State and Identity become those of the node's [Member].
	State    State
	Identity string
	// Claims are sorted.
	Claims []Claim
}

// An Announcer is a [Transport] that carries each node's [Announcement] and metadata
// to the other members. The supervisor uses it for Members, Drain and RunSingleton;
// programs don't call it themselves.
type Announcer interface {
	// Announce replaces this node's announcement, which is [Joining] until the first
	// call. Calls don't overlap, so it must neither block nor wait for a method that
	// announces something: the supervisor's Drain and RunSingleton, and, while the node is
	// joining, MarkReady and the Wait methods. After an error, the previous
	// announcement stays. A transport that can't carry claims refuses them with an
	// error that wraps [errors.ErrUnsupported].
	Announce(a Announcement) error

	// Members returns this node, its peers and the nodes that those are linked with,
	// each instance once and in any order. It also returns the claims of all members
	// except this node. It must not block. The caller owns the slices.
	Members() ([]Member, []Claim)

	// Sync returns nil once every peer has seen this node's announcement, and Members
	// shows what each peer knew at that moment. So if two nodes each announce a claim
	// and then call Sync, at least one of them sees the other's claim. Sync doesn't
	// wait for a peer whose link has ended. It fails if ctx is done or the transport
	// is closed. A transport that refuses claims only has to send the announcement.
	Sync(ctx context.Context) error
}

// A HeartbeatReporter is an [Announcer] that pings its idle links. The links of a partition then
// end up to a heartbeat apart, and RunSingleton allows for that.
type HeartbeatReporter interface {
	// Heartbeat returns how long a link may be silent before it is pinged. It must not block.
	Heartbeat() time.Duration
}
