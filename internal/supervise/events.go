package supervise

import (
	"log/slog"
	"time"

	"github.com/libcluster-go/cluster/internal/status"
)

// logEvent logs an event if it is a transition of a link.
func logEvent(log *slog.Logger, e status.Event) {
	switch {
	case e.Kind == status.NodeConnected:
		log.Info("node connected", "node", e.Node, "topology", e.Topology)
	case e.Kind == status.NodeDisconnected:
		log.Info("node disconnected", "node", e.Node, "topology", e.Topology, "cause", e.Cause, "reason", e.Reason,
			"connected_for", e.Duration.Round(time.Millisecond))
	case e.Kind == status.DisconnectFailed && e.Count == 1:
		log.Warn("can't disconnect, will keep trying", "node", e.Node, "topology", e.Topology, "error", e.Err)
	}
}
