package guides_test

import (
	"context"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

const heartbeatInterval = 5 * time.Second

// heartbeats is a strategy whose nodes only broadcast their addresses, as with PostgreSQL's NOTIFY.
type heartbeats struct {
	provisionalFor time.Duration

	mu        sync.Mutex
	listeners []func(sender cluster.Node)
}

func (h *heartbeats) Run(ctx context.Context, d cluster.Discovery) error {
	began := time.Now()
	h.mu.Lock()
	h.listeners = append(h.listeners, func(sender cluster.Node) {
		d.Report(cluster.Answer{Nodes: []cluster.Node{sender}, Provisional: time.Since(began) < h.provisionalFor})
	})
	h.mu.Unlock()

	for {
		h.mu.Lock()
		listeners := slices.Clone(h.listeners)
		h.mu.Unlock()
		for _, hear := range listeners {
			hear(d.Self())
		}

		select {
		case <-time.After(heartbeatInterval):
		case <-ctx.Done():
			return nil
		}
	}
}

// This follows "Your own strategy" in forming.md.
func TestStrategyOnHeartbeatsStartsNoSecondCluster(t *testing.T) {
	for _, tt := range []struct {
		name           string
		provisionalFor time.Duration
		wantMembers    int // when the fourth node becomes ready
	}{
		{"as advised", 2 * heartbeatInterval, 4},
		{"without Provisional", 0, 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withFleet(t, func(f *fleet) {
				f.strategy = &heartbeats{provisionalFor: tt.provisionalFor}
				f.network.Delay(time.Millisecond)
				f.scaleUp(1, release{}) // a sole node becomes ready
				f.scaleUp(2, release{})
				time.Sleep(heartbeatInterval / 2)

				p := f.start(release{})
				testutil.Must(f, p.WaitReady(testutil.Within(f, time.Minute)))
				if got := p.Members().Len(); got != tt.wantMembers {
					f.Errorf("the new node became ready with %d members, want %d", got, tt.wantMembers)
				}
			})
		})
	}
}
