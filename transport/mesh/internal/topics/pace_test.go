package topics

import (
	"log/slog"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/logs"
	"github.com/libcluster-go/cluster/transport/mesh/internal/link"
)

// Virtual time can't pause a process, so this test passes the times at which a waiting Publish would wake.
func TestOwnPauseDoesNotCountAgainstARecipient(t *testing.T) {
	for _, pause := range []time.Duration{0, 600 * time.Millisecond, time.Hour} {
		h := &Hub{
			options:    Options{Log: logs.WithLimits(slog.New(slog.DiscardHandler))},
			recipients: []*recipient{{link: new(link.Link), behind: maxBacklog}},
		}
		began := time.Now()
		h.dropSlowLocked(began)

		var waited time.Duration // after the pause
		for wait := time.Duration(1); wait > 0 && waited < time.Minute; waited += wait {
			wait = h.dropSlowLocked(began.Add(pause + waited))
		}
		if waited < 450*time.Millisecond || waited > 500*time.Millisecond {
			t.Errorf("after a pause of %s, a stuck recipient got %s; want 450 to 500 ms", pause, waited)
		}
	}
}
