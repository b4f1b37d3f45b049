package status

import (
	"errors"
	"time"

	"github.com/libcluster-go/cluster/transport"
)

// Causes of a [NodeDisconnected].
var (
	// ErrLost means that the link broke, or that the node died or was restarted.
	ErrLost = errors.New("cluster: the link was lost")
	// ErrLeft means that the node announced that it was stopping, or was removed.
	ErrLeft = errors.New("cluster: the node left")
	// ErrMoved means that the node's address has changed, and that it is linked at the new one.
	ErrMoved = errors.New("cluster: the node's address changed")
	// ErrRemoved means that this node has called Disconnect. With a topology's own Disconnect, a source has
	// dropped the other node. On a mesh, this node itself is removed.
	ErrRemoved = errors.New("cluster: this node has disconnected it")
)

// An Event is one of the types below. All subscribers get the same value, so they must
// not modify its contents. In an event about a node, Topology is the first topology that lists the node.
// The field is empty if none does, because the other side dialled or peers reported the node.
type Event interface{ event() }

type (
	// CurrentLinks is the first event, and follows each Lagged.
	CurrentLinks struct {
		Links []NodeConnected // the event of each current link, oldest first
	}

	// NodeConnected reports a new link. Pool is true if the three functions of Topology hold the
	// link. A node may have one link through the supervisor's transport, and one in each pool.
	NodeConnected struct {
		Time     time.Time
		Node     transport.Node
		Instance string // empty if the transport has none
		Topology string
		Pool     bool
	}

	// ConnectFailed reports a failed attempt to connect. Attempt counts the attempts since
	// the node was last linked. Another one follows after a backoff. There is no event for a
	// name if some of its nodes can be reached.
	ConnectFailed struct {
		Time     time.Time
		Node     transport.Node
		Topology string
		Attempt  int
		Left     bool // the node left on purpose, so failures are expected while it restarts
		Err      error
	}

	// NodeDisconnected reports the end of a link and its cause: [ErrLost], [ErrLeft],
	// [ErrMoved] or [ErrRemoved]. Duration is how long the link lived. A restarted node
	// is reported as disconnected and then connected, even if its absence was never
	// observed.
	//
	// Reason is the transport's word for what happened, or empty. The mesh uses "left", "lost", "silent",
	// "unwanted", "replaced", "closed", "secret" and "expired"; Mesh.Snapshot explains them.
	NodeDisconnected struct {
		Time     time.Time
		Node     transport.Node
		Instance string // empty if the transport has none
		Topology string
		Pool     bool
		Cause    error
		Reason   string
		Duration time.Duration
	}

	// DisconnectFailed reports a failed attempt to disconnect an unwanted node. Another
	// attempt follows after a backoff.
	DisconnectFailed struct {
		Time     time.Time
		Node     transport.Node
		Topology string
		Attempt  int
		Err      error
	}

	// StrategyFailed reports an answer with an error, or that Run failed. Failures counts
	// the failures since the last good answer. A failure disconnects no node.
	StrategyFailed struct {
		Time     time.Time
		Topology string
		Failures int
		Err      error
	}

	// StrategyRecovered reports the first good answer after a series of failures.
	// Failures is their number.
	StrategyRecovered struct {
		Time     time.Time
		Topology string
		Failures int
	}

	// Lagged reports that the reader was too slow and missed N events. CurrentLinks
	// follows.
	Lagged struct{ N int }
)

func (CurrentLinks) event()      {}
func (NodeConnected) event()     {}
func (ConnectFailed) event()     {}
func (NodeDisconnected) event()  {}
func (DisconnectFailed) event()  {}
func (StrategyFailed) event()    {}
func (StrategyRecovered) event() {}
func (Lagged) event()            {}
