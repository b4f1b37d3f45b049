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
	// ErrLeft means that the node announced that it was stopping, or disconnected
	// this one.
	ErrLeft = errors.New("cluster: the node left")
	// ErrMoved means that the node now has another address, under which it is
	// linked.
	ErrMoved = errors.New("cluster: the node's address changed")
	// ErrRemoved means that no topology wants the node any more.
	ErrRemoved = errors.New("cluster: no topology wants the node any more")
)

// An Event is one of the types below. All subscribers get the same value, so they must
// not modify its contents. Topology is the first topology that wants the node. It is
// empty if none does, because the other side dialled or peers reported the node.
type Event interface{ event() }

type (
	// Snapshot has the nodes that are linked, sorted. It is the first event, and
	// follows each Lagged.
	Snapshot struct {
		Nodes []transport.Node
		Links []NodeConnected // the event of each current link, oldest first
	}

	// NodeConnected reports a new link. Node and Transport together identify it.
	NodeConnected struct {
		Time      time.Time
		Node      transport.Node
		Instance  string              // empty if the transport has none
		Transport transport.Transport `json:"-"`
		Topology  string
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
	NodeDisconnected struct {
		Time      time.Time
		Node      transport.Node
		Instance  string              // empty if the transport has none
		Transport transport.Transport `json:"-"`
		Topology  string
		Cause     error
		Duration  time.Duration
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

	// StrategyRecovered reports the first believed answer after a series of failures.
	// Failures is their number.
	StrategyRecovered struct {
		Time     time.Time
		Topology string
		Failures int
	}

	// TransportReleased reports that the last topology of a transport was removed and its
	// nodes are disconnected, so the transport may be closed. The supervisor's default
	// transport is never released.
	TransportReleased struct {
		Time      time.Time
		Transport transport.Transport `json:"-"`
	}

	// Lagged reports that the reader was too slow and missed N events. A Snapshot
	// follows.
	Lagged struct{ N int }
)

func (Snapshot) event()          {}
func (NodeConnected) event()     {}
func (ConnectFailed) event()     {}
func (NodeDisconnected) event()  {}
func (DisconnectFailed) event()  {}
func (StrategyFailed) event()    {}
func (StrategyRecovered) event() {}
func (TransportReleased) event() {}
func (Lagged) event()            {}
