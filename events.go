package cluster

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/calls"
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

// An Event is one of the types below. All subscribers get the same value, so what it
// holds must not be changed. Topology is the first topology that wants the node. It is
// empty if none does, because the other side dialled or peers reported the node.
type Event interface{ event() }

type (
	// Snapshot has the nodes that are linked, sorted. It is the first event, and
	// follows each Lagged.
	Snapshot struct{ Nodes []Node }

	// NodeConnected reports a new link.
	NodeConnected struct {
		Node     Node
		Topology string
	}

	// ConnectFailed reports a failed attempt to connect. Attempt counts the attempts
	// since the node was last linked. Another one follows after a backoff. A name of
	// which only some nodes can't be reached is not reported.
	ConnectFailed struct {
		Node     Node
		Topology string
		Attempt  int
		Err      error
	}

	// NodeDisconnected reports the end of a link and its cause: [ErrLost], [ErrLeft],
	// [ErrMoved] or [ErrRemoved]. Duration is how long the link lived. A restarted node
	// is reported as disconnected and then connected, even if its absence was never
	// observed.
	NodeDisconnected struct {
		Node     Node
		Topology string
		Cause    error
		Duration time.Duration
	}

	// DisconnectFailed reports that a node that no topology wants could not be
	// disconnected. Another attempt follows after a backoff.
	DisconnectFailed struct {
		Node     Node
		Topology string
		Attempt  int
		Err      error
	}

	// StrategyFailed reports an [Answer] with an error, or that Run failed. Failures
	// counts them since the last answer without one. No node is disconnected for it.
	StrategyFailed struct {
		Topology string
		Failures int
		Err      error
	}

	// Lagged reports that the reader was too slow and missed N events. A Snapshot
	// follows.
	Lagged struct{ N int }
)

func (Snapshot) event()         {}
func (NodeConnected) event()    {}
func (ConnectFailed) event()    {}
func (NodeDisconnected) event() {}
func (DisconnectFailed) event() {}
func (StrategyFailed) event()   {}
func (Lagged) event()           {}

// eventQueue is how many events a subscriber may be behind.
const eventQueue = 1024

// Events returns a channel of everything that happens from now on, after a [Snapshot]. It
// is closed when ctx is done or the supervisor has stopped. A reader that falls behind by
// more than 1024 events gets [Lagged] and a new Snapshot.
func (s *Supervisor) Events(ctx context.Context) <-chan Event { return s.hub.Subscribe(ctx) }

// publish sends and logs events, in order. It wakes the Wait methods even if there are none,
// because some changes have no event, such as one of the Agreement.
func (s *Supervisor) publish(events ...Event) {
	for _, e := range events {
		s.hub.Publish(func() { s.count(e) }, e)
		logEvent(s.log, e)
	}
	s.changed.Ring()
}

// count keeps what a snapshot holds. It is called under the hub's lock.
func (s *Supervisor) count(e Event) {
	switch e := e.(type) {
	case NodeConnected:
		s.linked[e.Node]++
	case NodeDisconnected:
		if s.linked[e.Node]--; s.linked[e.Node] == 0 {
			delete(s.linked, e.Node)
		}
	}
}

// snapshot is called under the hub's lock.
func (s *Supervisor) snapshot() Event { return Snapshot{slices.Sorted(maps.Keys(s.linked))} }

// logEvent logs transitions, not repetitions.
func logEvent(log *slog.Logger, e Event) {
	switch e := e.(type) {
	case NodeConnected:
		log.Info("node connected", "node", e.Node, "topology", e.Topology)
	case NodeDisconnected:
		log.Info("node disconnected", "node", e.Node, "topology", e.Topology, "cause", e.Cause, "connected_for", e.Duration.Round(time.Millisecond))
	case ConnectFailed:
		if e.Attempt == 5 { // the first ones are normal for a second while a node starts or stops
			log.Warn("can't connect, will keep trying", "node", e.Node, "topology", e.Topology, "error", e.Err)
		}
	case DisconnectFailed:
		if e.Attempt == 1 {
			log.Warn("can't disconnect, will keep trying", "node", e.Node, "topology", e.Topology, "error", e.Err)
		}
	case StrategyFailed:
		if p, ok := e.Err.(*calls.PanicError); ok && e.Failures == 1 { //nolint:errorlint // errors.As would run user code, and this is under a lock
			log.Error("the strategy panicked", "topology", e.Topology, "error", e.Err, "stack", string(p.Stack))
		} else if e.Failures == 1 {
			log.Warn("discovery failed, the last answer stays valid", "topology", e.Topology, "error", e.Err)
		}
	}
}
