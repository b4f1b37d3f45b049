// Package events passes a supervisor's events to its subscribers and to the log, and derives
// the current links from them.
package events

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/libcluster-go/cluster/internal/feed"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/transport"
)

// queueSize is how many events a subscriber may be behind.
const queueSize = 1024

// A Bus distributes events. Its methods never block or run user code.
type Bus struct {
	hub *feed.Hub[status.Event]
	log *slog.Logger

	mu    sync.Mutex
	links []status.NodeConnected // oldest first
}

// New returns a bus. The handler of log must only queue its lines.
func New(log *slog.Logger) *Bus {
	b := &Bus{log: log}
	b.hub = feed.New(queueSize, b.snapshot, func(n int) status.Event { return status.Lagged{N: n} })
	return b
}

// Subscribe returns a channel with a snapshot and all later events. It is closed when ctx is done
// or the bus is closed.
func (b *Bus) Subscribe(ctx context.Context) <-chan status.Event { return b.hub.Subscribe(ctx) }

// Close ends all subscriptions.
func (b *Bus) Close() { b.hub.Close() }

// Publish sends an event, and logs it if it is a transition of a link.
func (b *Bus) Publish(e status.Event) {
	b.hub.Publish(func() { b.apply(e) }, e)

	switch e := e.(type) {
	case status.NodeConnected:
		b.log.Info("node connected", "node", e.Node, "topology", e.Topology)
	case status.NodeDisconnected:
		b.log.Info("node disconnected", "node", e.Node, "topology", e.Topology, "cause", e.Cause, "connected_for", e.Duration.Round(time.Millisecond))
	case status.DisconnectFailed:
		if e.Attempt == 1 {
			b.log.Warn("can't disconnect, will keep trying", "node", e.Node, "topology", e.Topology, "error", e.Err)
		}
	}
}

func (b *Bus) apply(e status.Event) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch e := e.(type) {
	case status.NodeConnected:
		b.links = append(b.links, e)
	case status.NodeDisconnected:
		b.links = slices.DeleteFunc(b.links, func(l status.NodeConnected) bool {
			return l.Node == e.Node && l.Instance == e.Instance && l.Transport == e.Transport
		})
	}
}

// Nodes returns the linked nodes, sorted and each once.
func (b *Bus) Nodes() []transport.Node {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.nodes()
}

func (b *Bus) nodes() []transport.Node {
	var nodes []transport.Node
	for _, l := range b.links {
		nodes = append(nodes, l.Node)
	}
	slices.Sort(nodes)
	return slices.Compact(nodes)
}

func (b *Bus) snapshot() status.Event {
	b.mu.Lock()
	defer b.mu.Unlock()
	return status.Snapshot{Nodes: b.nodes(), Links: slices.Clone(b.links)}
}
