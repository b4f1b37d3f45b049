package mesh

import (
	"time"

	"github.com/libcluster-go/cluster/transport"
)

// A Peer is a snapshot of a linked node.
type Peer struct {
	// Node is the peer's own name: the first address that it advertises, with the
	// name before the @ if it has one.
	Node transport.Node
	// Addrs are all the addresses that it advertises.
	Addrs []string
	// Instance is a random ID of 32 hexadecimal digits. It changes each time the peer starts.
	Instance string
	// Meta is the peer's current metadata, from Config.Meta or SetMeta.
	Meta map[string]string
	// State is what the peer's supervisor has announced. A mesh without a supervisor
	// stays joining. Every mesh is stopping once its Close is called.
	State transport.State
	// RTT is the round-trip time of the latest ping, or of the handshake before the first ping. A
	// link is pinged when it has been silent for Config.Heartbeat.
	RTT time.Duration
	// Since is when the peer came up.
	Since time.Time
	// RemoteAddr is the other end of the connection.
	RemoteAddr string
	// Dialled is true if this node made the connection.
	Dialled bool
	// Version is the version of the protocol on this link: the highest that both nodes speak.
	Version int
}

// A Reason is why a peer went down.
type Reason string

// The reasons.
const (
	// ReasonLeft: the peer closed its mesh, and no message was lost.
	ReasonLeft Reason = "left"
	// ReasonLost: the connection broke, or the peer stopped before all messages were confirmed.
	ReasonLost Reason = "lost"
	// ReasonSilent: nothing was received for Config.DownAfter.
	ReasonSilent Reason = "silent"
	// ReasonUnwanted: this node or the peer called Disconnect.
	ReasonUnwanted Reason = "unwanted"
	// ReasonReplaced: another node has taken the peer's address.
	ReasonReplaced Reason = "replaced"
	// ReasonClosed: this mesh was closed.
	ReasonClosed Reason = "closed"
	// ReasonSecret: after SetSecrets, the peer didn't prove a valid secret in time.
	ReasonSecret Reason = "secret"
	// ReasonExpired: the certificate with which the peer made the link has expired.
	ReasonExpired Reason = "expired"
)

// An Event is one of [Snapshot], [PeerUp], [PeerChanged], [PeerDown], [Diverged], [Converged] and
// [Lagged]. All readers share the same value, and must not modify its contents.
type Event interface{ event() }

type (
	// Snapshot holds the peers that are up. It is the first event, and also follows Lagged.
	// Diverged is the latest Diverged event, or nil if the nodes have converged since.
	Snapshot struct {
		Peers    []Peer
		Diverged *Diverged
	}
	// PeerUp reports that messages can be sent to a peer.
	PeerUp struct{ Peer Peer }
	// PeerChanged reports that a peer's Meta or State has changed.
	PeerChanged struct{ Peer Peer }
	// PeerDown reports that the link with a peer has ended.
	PeerDown struct {
		Peer   Peer
		Reason Reason
	}
	// Diverged reports that this node and its peers have disagreed for Config.DivergedAfter about
	// which nodes are linked. It is sent again when the pairs change, at most once per heartbeat.
	Diverged struct {
		// Apart lists up to 1,225 pairs of nodes that aren't linked, sorted.
		Apart []transport.Pair
		// Differ lists the peers that see a different set of nodes than this one does, sorted.
		Differ []transport.Node
	}
	// Converged reports that all nodes agree again.
	Converged struct{}
	// Lagged reports that the reader was too slow and missed N events.
	Lagged struct{ N int }
)

func (Snapshot) event()    {}
func (PeerUp) event()      {}
func (PeerChanged) event() {}
func (PeerDown) event()    {}
func (Diverged) event()    {}
func (Converged) event()   {}
func (Lagged) event()      {}
