// Package diagnostics has what a supervisor reports beyond package status: the rest of the [Status], which the status
// page and the doctor show, and the doctor's [Observation]. It also describes singletons and failed members.
package diagnostics

import (
	"crypto/x509"
	"time"

	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/transport"
)

// A Status is everything that a supervisor knows at one moment. Package web serves it as JSON.
//
// These parts of the JSON are stable: self, links, members, and the name and state of each
// topology. The rest is for people, and may change in any release.
type Status struct {
	// Status is the part that programs get. In JSON, the two fields below replace its Links and Topologies, so decoding
	// leaves those empty. They have the same elements, with more details.
	status.Status

	// LinkDetails are the links with members, sorted by node. If the supervisor has a transport, links made by a
	// topology's own Connect aren't here, but under that topology.
	LinkDetails []linkapi.Link `json:"links"`
	// TopologyDetails has the status of each topology, in the order in which they were added.
	TopologyDetails []Topology `json:"topologies"`

	// Minority says whom a node that isn't in the majority is missing, and how long it will wait.
	Minority string `json:"minority,omitempty"`

	// Failed are the former members that this node still waits for, or whose keyed values were recently lost.
	Failed []FailedMember `json:"failed,omitempty"`
	// FailoverDelay is the longest time for which any of Maps waits for a failed member.
	FailoverDelay linkapi.FailoverDelay `json:"-"`
	// Restored has the failed instances whose values a backup has replaced.
	Restored []string `json:"-"`
	// Delisted are the members that one of this node's discovery sources no longer lists, but that haven't left.
	Delisted []Delisted `json:"dropped,omitempty"`
	// Reported are the nodes that no topology lists, but that peers are linked with or whose link was lost. This node
	// links with them, too. Unlisted counts them.
	Reported []Node `json:"reported,omitempty"`
	// Agreed is true if the nodes compare their links, and all agree. Diverged is true once
	// they have disagreed for 30 seconds, or for twice Heartbeat if that is longer.
	Agreed   bool `json:"agreed,omitempty"`
	Diverged bool `json:"diverged,omitempty"`
	// Apart are the pairs of nodes that aren't linked with each other, as far as the transport knows. It is empty while
	// all nodes agree. UnlinkedPairs counts them.
	Apart []linkapi.Pair `json:"apart,omitempty"`
}

// A Delisted is a member that one of this node's discovery sources no longer lists. It stays a member until its own
// source has delisted it too, and no node lists it.
type Delisted struct {
	Node     transport.Node `json:"node"`
	Topology string         `json:"topology"`
}

// A FailedMember is a former member that hasn't handed over its keyed values or singletons.
type FailedMember struct {
	Node    transport.Node `json:"node"`
	Since   time.Time      `json:"since"`
	Outcome Outcome        `json:"fate"` // the key that running nodes and doctors know
	// Until is when this node stops waiting for the member to return. It is zero if this node doesn't wait.
	Until time.Time `json:"until,omitzero"`
	// Values reports whether the member had values of keyed maps, and not only singletons.
	Values bool `json:"values"`
}

// An Outcome says what has become of a failed member.
type Outcome string

// The outcomes.
const (
	Awaited   Outcome = "awaited"   // the member still has time to return
	Absent    Outcome = "absent"    // the member hasn't returned, and this node no longer waits for it
	Replaced  Outcome = "replaced"  // another instance has taken the member's address
	Restored  Outcome = "restored"  // the member's keyed values were restored from their backup
	Discarded Outcome = "discarded" // the member has left without handing over all of its keyed values
)

// A Topology is the status of one topology, with the details of its source and of each node.
type Topology struct {
	status.Topology

	// Strategy is the strategy's Go type, for people to read.
	Strategy string `json:"strategy"`
	// Pool names the custom connections, as their events do. It is empty if the topology uses the transport.
	Pool string `json:"pool,omitempty"`

	// LastAnswer is when the source last answered without an error, and LastComplete
	// when it last listed all of its nodes. Zero means never.
	LastAnswer   time.Time `json:"last_answer,omitzero"`
	LastComplete time.Time `json:"last_complete,omitzero"`

	// Failures counts the failed lookups since FailingSince. A good answer resets it to zero.
	Failures int `json:"failures,omitempty"`

	// Skipped has the errors of the invalid entries that the discovery source left out of its last answer.
	Skipped string `json:"skipped,omitempty"`

	// Alone is set if, for 15 seconds, this node has had no link and the source has listed no other node.
	// It names the likely cause. With DNS and other HidesUnready sources, it is set only after 45 seconds,
	// because their answers may be cached.
	Alone string `json:"alone,omitempty"`

	// ListError is the error of the latest ListNodes, or names its malformed entries.
	ListError string `json:"list_error,omitempty"`

	// NodeDetails lists the nodes that the topology knows, sorted. Nodes only counts them.
	NodeDetails []Node `json:"nodes"`
}

// A Listing says why this node knows of another: from a discovery source, from peers, or from an earlier link.
type Listing string

// The reasons why a node is known.
const (
	Listed     Listing = "listed"     // a complete answer of discovery names the node, so it is dialed forever
	Hinted     Listing = "hinted"     // discovery has named the node only in incomplete answers
	Kept       Listing = "kept"       // discovery names the node, but as not ready (Answer.Unready)
	Missing    Listing = "missing"    // discovery no longer names the node, which is delisted at Node.DelistAt
	Reported   Listing = "reported"   // no topology lists the node, but peers are linked with it
	Remembered Listing = "remembered" // no topology lists the node, but its link was lost recently
)

// A Node is the status of one node, under the name that its topology uses.
type Node struct {
	Node    transport.Node `json:"node"`
	Listing Listing        `json:"listing"`
	// ListedSince is when the topology began to list the node. It is zero if the node isn't listed.
	ListedSince time.Time `json:"listed_since,omitzero"`

	// Self is true if the name is this node's own, or leads back to it.
	Self bool `json:"self,omitempty"`
	// Linked says whether the node is linked, and Since when that last changed.
	Linked bool      `json:"linked"`
	Since  time.Time `json:"since,omitzero"`
	// Left is true if the node left gracefully, and nothing suggests that another one runs there now.
	Left bool `json:"left,omitempty"`

	// Attempts counts the failed attempts to connect since the node was last linked.
	// LastError is the latest one's error, and NextAttempt when the next one is due.
	// They are also set for a linked name if some of its nodes can't be reached.
	Attempts    int       `json:"attempts,omitempty"`
	LastError   string    `json:"last_error,omitempty"`
	NextAttempt time.Time `json:"next_attempt,omitzero"`
	// Hint says what to do about LastError, as in the log. It is empty for unknown errors, which include most errors
	// of custom connections.
	Hint string `json:"hint,omitempty"`

	// DelistAt is when a node that discovery no longer lists will be delisted. It is zero while discovery fails.
	DelistAt time.Time `json:"drop_at,omitzero"`
}

// An Observation is what the doctor has found at one address.
type Observation struct {
	// Addr is the "ip:port" that was dialed.
	Addr string
	// Err is what a failed Connect would wrap. If it isn't nil, the
	// fields below may be empty.
	Err error
	// Advice says what Err usually means, and what to do about it. It may be empty.
	Advice string
	// Refusal is nil unless Err says that either side has refused.
	Refusal *Refusal
	// Certificate is the node's certificate if the observer has none that the node accepts, and otherwise nil. It may
	// be unverified, so it serves only for diagnosis.
	Certificate *x509.Certificate

	// Cluster is the name of the node's cluster. It is also set if Err says that the observer has another name.
	Cluster string
	// Record has the node's own name and instance, and what it announces: its state, roles, metadata
	// and offers. The fields that depend on who looks, such as Linked, are zero.
	linkapi.Record
	// DownAfter is the node's setting.
	DownAfter time.Duration
	// Links are the node's links, sorted. Only Node and Instance are set.
	Links []linkapi.Link
	// Failed describes the node's former members that haven't handed over their values or singletons, sorted by node.
	Failed []linkapi.Tombstone
	// Backups is empty for a node without keyed maps.
	Backups linkapi.Backups
	// ShortPackets means that the handshake timed out with packets of full size,
	// but worked with short ones. The path's MTU is probably too small.
	ShortPackets bool
}

// A Refusal says why the doctor or a node has refused the other.
type Refusal struct {
	Reason        string // as a sentence
	OfCluster     bool   // the names of the clusters differ
	OfCertificate bool   // a certificate was refused
}
