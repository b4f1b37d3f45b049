package transport

// A State says whether a member takes work.
type State string

// A member starts as NotReady, and may go back and forth between NotReady and Ready. Stopping is
// final.
const (
	NotReady State = "not_ready" // it takes no work; its [Reason] says why
	Ready    State = "ready"     // it owns keys
	Stopping State = "stopping"  // it finishes its work and wants no more
)

// A Reason says why a member is not ready. Later releases may add reasons.
type Reason string

// The reasons.
const (
	Joining       Reason = "joining"        // it is still looking for the other nodes
	HeldBack      Reason = "held_back"      // its program has called SetReady(false)
	Removed       Reason = "removed"        // its own source has dropped it, and no member lists it
	HalfConnected Reason = "half_connected" // it is linked with fewer than half of the members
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
	// Reason says why the member is not ready. It is empty in the other states, and if the member
	// has announced nothing.
	Reason Reason `json:"reason,omitempty"`
	// Identity decides which keys the member owns. It is the part of Node before
	// the @, or the address if the member has no name or shares it. It is empty
	// until the member first becomes ready, and doesn't change afterwards.
	Identity string `json:"identity,omitempty"`
	// Roles are the member's roles, sorted. Don't change them.
	Roles []string `json:"roles,omitempty"`
	// Meta is the member's metadata, such as mesh.Config.Meta. Don't change it.
	Meta map[string]string `json:"meta,omitempty"`
	// Self is true for this node.
	Self bool `json:"self,omitempty"`
	// Linked is true for this node and for its peers. It is false for a member that
	// only other nodes are linked with; sending to that member fails.
	Linked bool `json:"linked"`
}

// A Stage says how close a node is to running a singleton. Each stage includes those before it.
type Stage uint8

// The stages.
const (
	Offering  Stage = iota // the node has called RunSingleton
	Candidate              // it could run the singleton now
	Claiming               // it is about to start the singleton
	Running                // the singleton's function has not returned
)

// An Offer says that a node is willing to run a singleton.
type Offer struct {
	// Name is the singleton's name, 1 to 128 bytes.
	Name  string
	Stage Stage
	// MinMembers is how many linked nodes must offer the singleton, from 1 to 65,535.
	MinMembers int
}

// An Announcement is what a node tells the other members about itself. The transport may keep its
// slices, so the caller must not change them later.
type Announcement struct {
	// These become the fields of the node's [Member]. There are at most 16 roles, of 1 to 64 bytes
	// each.
	State    State
	Reason   Reason
	Identity string
	Roles    []string

	// Offers are the singletons that this node is willing to run, sorted by name. There are at most 1,024.
	Offers []Offer

	// Unlisted has the instances of the peers that none of this node's sources lists. A peer learns only
	// whether its own instance is in the list; see [Record.OmitsSelf].
	Unlisted []string

	// RefuseLinks makes the transport refuse new links, whichever side dials. Connect then fails
	// with [ErrUnwanted], or with [ErrSelf] if any address of the name is this node. Links that exist
	// stay.
	RefuseLinks bool
}
