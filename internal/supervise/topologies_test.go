package supervise

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/members"
	"github.com/libcluster-go/cluster/internal/plan"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/transport"
)

// A quietTransport reports no changes of its links, so only a step that something else causes can see them.
type quietTransport struct {
	linkapi.MeshControl

	kind      linkapi.Kind
	links     []linkapi.Link
	snapshots atomic.Int32
}

func (q *quietTransport) Capabilities() linkapi.Capabilities { return q.kind.Capabilities() }

func (*quietTransport) Monitor(ctx context.Context, changed func()) {
	changed()
	<-ctx.Done()
}

func (q *quietTransport) Snapshot() linkapi.Snapshot {
	q.snapshots.Add(1)
	return linkapi.Snapshot{Self: "10.0.0.1:4370", Links: q.links}
}

// run returns topologies whose loop runs until the test ends.
func run(t *testing.T, cfg Config) (*Topologies, *members.Manager) {
	t.Helper()
	ts := NewTopologies(cfg)
	m := testutil.MustGet(members.New(members.Config{Snapshot: ts.Snapshot, Log: cfg.Log}))

	var loop sync.WaitGroup
	loop.Go(func() { ts.Run(t.Context(), m) })
	t.Cleanup(loop.Wait)
	return ts, m
}

func TestAStepSeesAnUnreportedChangeInItsOneSnapshot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		quiet := &quietTransport{kind: linkapi.KindMesh, links: []linkapi.Link{{Node: "10.0.0.2:4370", Instance: "b"}}}
		var goroutines async.Group
		var got []plan.EventKind
		ts, m := run(t, Config{
			Transport: quiet, Mesh: quiet, Calls: &goroutines, Log: slog.New(slog.DiscardHandler),
			Publish:          func(e plan.Event) { got = append(got, e.Kind) },
			TransportChanged: func() {},
		})
		ts.Start(t.Context())
		m.CatchUp(t.Context())
		synctest.Wait()

		quiet.links = nil
		quiet.snapshots.Store(0)
		m.CatchUp(t.Context())

		if n := quiet.snapshots.Load(); n != 1 {
			t.Errorf("the step took %d snapshots, so its decisions could contradict each other; want 1", n)
		}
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
		quiet := &quietTransport{kind: linkapi.KindMemberlist, links: []linkapi.Link{{Node: "10.0.0.2:4370", Instance: "b"}}}
		var goroutines async.Group
		var got []plan.EventKind
		ts, m := run(t, Config{
			Transport: quiet, Calls: &goroutines, Log: slog.New(slog.DiscardHandler),
			Publish:          func(e plan.Event) { got = append(got, e.Kind) },
			TransportChanged: func() {},
		})
		ctx, stop := context.WithCancel(t.Context())
		ts.Start(slowParent{ctx})
		m.CatchUp(t.Context())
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
		ts, m := run(t, Config{
			Transport: &quietTransport{kind: linkapi.KindMemberlist}, Calls: &goroutines, Log: quiet, StrategyLog: quiet,
			Publish: func(plan.Event) {}, TransportChanged: func() {},
		})
		ctx, stop := context.WithCancel(t.Context())
		ts.Start(ctx)
		m.CatchUp(t.Context())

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
		ts, m := run(t, Config{
			Transport: &slowTransport{kind: linkapi.KindMemberlist}, Calls: &goroutines, Log: log, StrategyLog: log,
			Publish: func(plan.Event) {}, TransportChanged: func() {},
		})
		if err := ts.Set(Topology{Name: "web", Strategy: restlessSource{}}); err != nil {
			t.Fatal(err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		ts.Start(ctx)
		m.CatchUp(t.Context())

		synctest.Sleep(5 * time.Second)
		if missing := ts.NotConverged(); len(missing) > 0 {
			t.Errorf("not converged: %q", missing)
		}

		cancel()
		goroutines.Wait(time.Minute)
		ts.Close()
	})
}
