package supervise

import (
	"context"
	"log/slog"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/plan"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/transport"
)

// A quietTransport reports no changes of its links, so a stop always learns of them before the reconciler does.
type quietTransport struct {
	linkapi.MeshControl

	links []linkapi.Link
}

func (*quietTransport) Monitor(ctx context.Context, changed func()) {
	changed()
	<-ctx.Done()
}

func (q *quietTransport) Snapshot() linkapi.Snapshot {
	return linkapi.Snapshot{Self: "10.0.0.1:4370", Links: q.links}
}

func TestCloseReportsALinkThatHasJustEnded(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		quiet := &quietTransport{links: []linkapi.Link{{Link: status.Link{Node: "10.0.0.2:4370", Instance: "b"}}}}
		var goroutines async.Group
		var got []plan.EventKind
		ts := NewTopologies(Config{
			Transport: quiet, Mesh: quiet, Calls: &goroutines, Log: slog.New(slog.DiscardHandler),
			Publish:       func(e plan.Event) { got = append(got, e.Kind) },
			SetSelfStatus: func(plan.SelfStatus) {}, TransportChanged: func() {},
		})
		ts.Start(t.Context())
		synctest.Wait()

		quiet.links = nil
		ts.Close()
		goroutines.Wait(time.Minute)

		if want := []plan.EventKind{plan.NodeConnected, plan.NodeDisconnected}; !slices.Equal(got, want) {
			t.Errorf("the events are %v, want %v", got, want)
		}
		if missing := ts.NotConverged(); slices.Contains(missing, "the connections just changed") {
			t.Errorf("got %q after the last step; want no pending change", missing)
		}
	})
}

// A slowParent cancels the contexts that derive from it a second late. Package context does the same if the goroutine
// that cancels is preempted.
type slowParent struct{ context.Context }

func (slowParent) Value(any) any { return nil } // or else package context would bypass AfterFunc

func (p slowParent) AfterFunc(f func()) func() bool {
	return context.AfterFunc(p.Context, func() { time.Sleep(time.Second); f() })
}

func TestLinksThatTheStopEndsAreNotReported(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		quiet := &quietTransport{links: []linkapi.Link{{Link: status.Link{Node: "10.0.0.2:4370", Instance: "b"}}}}
		var goroutines async.Group
		var got []plan.EventKind
		ts := NewTopologies(Config{
			Transport: quiet, Calls: &goroutines, Log: slog.New(slog.DiscardHandler),
			Publish:       func(e plan.Event) { got = append(got, e.Kind) },
			SetSelfStatus: func(plan.SelfStatus) {}, TransportChanged: func() {},
		})
		ctx, stop := context.WithCancel(t.Context())
		ts.Start(slowParent{ctx})
		synctest.Wait()

		stop()
		ts.Close()
		ts.main.change(func() { quiet.links = nil }) // a dial fails because the transport is closed
		time.Sleep(2 * time.Second)
		goroutines.Wait(time.Minute)

		if want := []plan.EventKind{plan.NodeConnected}; !slices.Equal(got, want) {
			t.Errorf("the events are %v, want %v", got, want)
		}
	})
}

// A portStrategy fails the test if two of its runs overlap, as two listeners on one port would.
type portStrategy struct {
	t     *testing.T
	inUse atomic.Bool
}

func (p *portStrategy) Run(ctx context.Context, _ strategy.Discovery) error {
	if p.inUse.Swap(true) {
		p.t.Error("a strategy has started before the first one has returned")
	}
	<-ctx.Done()
	time.Sleep(100 * time.Millisecond)
	p.inUse.Store(false)
	return nil
}

func TestStrategyWaitsForAllThatItReplaces(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var goroutines async.Group
		quiet := slog.New(slog.DiscardHandler)
		ts := NewTopologies(Config{
			Transport: &quietTransport{}, Calls: &goroutines, Log: quiet, StrategyLog: quiet,
			Publish: func(plan.Event) {}, SetSelfStatus: func(plan.SelfStatus) {}, TransportChanged: func() {},
		})
		ctx, stop := context.WithCancel(t.Context())
		ts.Start(ctx)

		port := &portStrategy{t: t}
		for range 3 {
			_ = ts.Set(Topology{Name: "web", Strategy: port})
			synctest.Wait()
		}
		time.Sleep(time.Second)
		stop()
		goroutines.Wait(time.Minute)
	})
}

// A slowTransport makes each step take 10 ms, as in a large cluster.
type slowTransport struct{ quietTransport }

func (s *slowTransport) Self() transport.Node { return s.quietTransport.Snapshot().Self }

func (s *slowTransport) Snapshot() linkapi.Snapshot {
	time.Sleep(10 * time.Millisecond)
	return s.quietTransport.Snapshot()
}

// A restlessSource lists only this node, once per millisecond.
type restlessSource struct{}

func (restlessSource) Run(ctx context.Context, d strategy.Discovery) error {
	for ; ctx.Err() == nil; time.Sleep(time.Millisecond) {
		d.Report(strategy.Answer{Nodes: []transport.Node{d.Self()}, Complete: true})
	}
	return nil
}

func TestConvergesThoughTheSourceAnswersDuringEachStep(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var goroutines async.Group
		log := slog.New(slog.DiscardHandler)
		ts := NewTopologies(Config{
			Transport: &slowTransport{}, Calls: &goroutines, Log: log, StrategyLog: log,
			Publish: func(plan.Event) {}, SetSelfStatus: func(plan.SelfStatus) {}, TransportChanged: func() {},
		})
		if err := ts.Set(Topology{Name: "web", Strategy: restlessSource{}}); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ts.Start(ctx)

		time.Sleep(5 * time.Second)
		synctest.Wait()
		if missing := ts.NotConverged(); len(missing) > 0 {
			t.Errorf("not converged: %q", missing)
		}

		cancel()
		goroutines.Wait(time.Minute)
		ts.Close()
	})
}
