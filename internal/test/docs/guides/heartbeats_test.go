package guides_test

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	. "github.com/libcluster-go/cluster/internal/testkit/harness"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy/strategytest"
)

const heartbeatInterval = 5 * time.Second

// heartbeats is a strategy whose nodes only broadcast their addresses, as with PostgreSQL's NOTIFY.
type heartbeats struct {
	// isProvisional gets the time since the start, and the time for which the node has listened without failure.
	isProvisional func(running, listening time.Duration) bool

	mu        sync.Mutex
	listeners map[context.Context]func(sender cluster.Node) // by the context of their Run
	downUntil time.Time
}

func newHeartbeats(isProvisional func(running, listening time.Duration) bool) *heartbeats {
	return &heartbeats{isProvisional: isProvisional, listeners: map[context.Context]func(cluster.Node){}}
}

func asAdvised(_, listening time.Duration) bool { return listening < 2*heartbeatInterval }

func (h *heartbeats) Run(ctx context.Context, d cluster.Discovery) error {
	began := time.Now()
	h.mu.Lock()
	h.listeners[ctx] = func(sender cluster.Node) {
		listening := min(time.Since(began), time.Since(h.downUntil))
		d.Report(cluster.Answer{Nodes: []cluster.Node{sender}, Provisional: h.isProvisional(time.Since(began), listening)})
	}
	h.mu.Unlock()
	defer func() {
		h.mu.Lock()
		defer h.mu.Unlock()
		delete(h.listeners, ctx)
	}()

	for {
		if err := h.broadcast(d.Self()); err != nil {
			d.Report(cluster.Answer{Err: err})
		}
		select {
		case <-time.After(heartbeatInterval):
		case <-ctx.Done():
			return nil
		}
	}
}

func (h *heartbeats) broadcast(sender cluster.Node) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if time.Now().Before(h.downUntil) {
		return errors.New("the source is down")
	}
	for _, hear := range h.listeners {
		hear(sender)
	}
	return nil
}

func (h *heartbeats) failFor(d time.Duration) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.downUntil = time.Now().Add(d)
}

// This follows "Avoid starting a second cluster" in docs/extending.md.
func TestStrategyOnHeartbeatsStartsNoSecondCluster(t *testing.T) {
	atFirst := func(running, _ time.Duration) bool { return running < 2*heartbeatInterval }
	never := func(_, _ time.Duration) bool { return false }

	for _, tt := range []struct {
		name          string
		isProvisional func(running, listening time.Duration) bool
		outage        time.Duration // begins when the fourth node starts
		wantMembers   int           // when that node becomes ready
	}{
		{name: "as advised", isProvisional: asAdvised, wantMembers: 4},
		{name: "as advised, in an outage", isProvisional: asAdvised, outage: 3 * heartbeatInterval, wantMembers: 4},
		{name: "without Provisional", isProvisional: never, wantMembers: 1},
		{name: "only at first, in an outage", isProvisional: atFirst, outage: 3 * heartbeatInterval, wantMembers: 1},
	} {
		t.Run(tt.name, func(t *testing.T) {
			withFleet(t, func(f *fleet) {
				source := newHeartbeats(tt.isProvisional)
				f.Strategy = source
				f.Net.Delay(time.Millisecond)
				f.ScaleUp(1, Release{}) // a sole node becomes ready
				f.ScaleUp(2, Release{})
				time.Sleep(heartbeatInterval / 2)

				source.failFor(tt.outage)
				p := f.Deploy(1, Release{})[0]
				testutil.Must(f, p.Sup.WaitReady(testutil.Within(f, time.Minute)))
				if got := p.Sup.Members().Len(); got != tt.wantMembers {
					f.Errorf("the new node became ready with %d members, want %d", got, tt.wantMembers)
				}
			})
		})
	}
}

func TestStrategyOnHeartbeatsPassesStrategytest(t *testing.T) {
	newSource := func(tb testing.TB, nodes ...cluster.Node) strategytest.Source {
		tb.Helper()
		h := newHeartbeats(asAdvised)
		var senders atomic.Pointer[[]cluster.Node]
		senders.Store(&nodes)

		var sending sync.WaitGroup
		tb.Cleanup(sending.Wait)
		sending.Go(func() {
			for tb.Context().Err() == nil {
				time.Sleep(heartbeatInterval)
				for _, sender := range *senders.Load() {
					_ = h.broadcast(sender) // a heartbeat is lost while the source is down
				}
			}
		})

		outage := strategytest.Fault{Break: func() { h.failFor(time.Hour) }, Mend: func() { h.failFor(0) }}
		set := func(nodes ...cluster.Node) {
			synctest.Wait() // lets a round of heartbeats end
			senders.Store(&nodes)
		}
		return strategytest.Source{Strategy: h, Set: set, Faults: map[string]strategytest.Fault{"down": outage}}
	}
	strategytest.Test(t, strategytest.Harness{New: newSource, NeverComplete: true, Bubble: true})
}
