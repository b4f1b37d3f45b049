package supervise

import (
	"log/slog"
	"slices"
	"sync"
	"time"

	"github.com/libcluster-go/cluster/status"
)

// queueSize is how many events a subscriber may be behind.
const queueSize = 1024

// A bus passes events to subscribers and to the log. Its methods never block or run user code.
type bus struct {
	hub *hub[status.Event]
	log *slog.Logger

	mu    sync.Mutex
	links []status.NodeConnected // oldest first
}

// newBus returns a bus. The handler of log must only queue its lines.
func newBus(log *slog.Logger) *bus {
	b := &bus{log: log}
	b.hub = newHub(queueSize, b.snapshot, func(n int) status.Event { return status.Lagged{N: n} })
	return b
}

// publish sends an event, and logs it if it is a transition of a link.
func (b *bus) publish(e status.Event) {
	b.hub.Publish(func() { b.apply(e) }, e)

	switch e := e.(type) {
	case status.NodeConnected:
		b.log.Info("node connected", "node", e.Node, "topology", e.Topology)
	case status.NodeDisconnected:
		b.log.Info("node disconnected", "node", e.Node, "topology", e.Topology, "cause", e.Cause, "reason", e.Reason,
			"connected_for", e.Duration.Round(time.Millisecond))
	case status.DisconnectFailed:
		if e.Attempt == 1 {
			b.log.Warn("can't disconnect, will keep trying", "node", e.Node, "topology", e.Topology, "error", e.Err)
		}
	}
}

func (b *bus) apply(e status.Event) {
	b.mu.Lock()
	defer b.mu.Unlock()
	switch e := e.(type) {
	case status.NodeConnected:
		b.links = append(b.links, e)
	case status.NodeDisconnected:
		b.links = slices.DeleteFunc(b.links, func(l status.NodeConnected) bool {
			samePool := l.Pool == e.Pool && (!l.Pool || l.Topology == e.Topology)
			return samePool && l.Node == e.Node && l.Instance == e.Instance
		})
	}
}

func (b *bus) snapshot() status.Event {
	b.mu.Lock()
	defer b.mu.Unlock()
	return status.CurrentLinks{Links: slices.Clone(b.links)}
}
