package cluster_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/internal/status"
	"github.com/libcluster-go/cluster/internal/test/inside"
)

func TestInvalidSetTopologyChangesNothing(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		src, added := newSource(), newSource()
		w.start([]cluster.Topology{{Name: "web", Strategy: src}})
		src.report(list("a:1"))
		if err := w.sup.SetTopology(cluster.Topology{Name: "web", Strategy: added, ListInterval: -1}); err == nil {
			w.Fatal("SetTopology accepted an invalid topology")
		}
		time.Sleep(time.Hour)
		w.wantLinked("the old topologies keep running", "a:1")
		if st := hidden.Get(w.sup).Status().Topologies; len(st) != 1 || st[0].Name != "web" || src.ran() != 1 || added.ran() != 0 {
			w.Errorf("%+v; run %d and %d times", st, src.ran(), added.ran())
		}
	})
}

func TestSetTopologyOfAnotherStrategyKeepsTheNodes(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		old, src := newSource(), newSource()
		w.start([]cluster.Topology{{Name: "web", Strategy: old}}, inside.WithTransport(plain{w.me}))
		old.report(list("a:1", "b:1"))
		w.set(cluster.Topology{Name: "web", Strategy: src})
		old.drop()
		w.wantLinked("a late answer of the old strategy is ignored", "a:1", "b:1")
		time.Sleep(time.Hour)
		src.report(failure())
		time.Sleep(time.Hour)
		w.net.Break("me:1", "a:1")
		w.wantLinked("until the new one answers", "a:1", "b:1")
		src.report(list("a:1"))
		time.Sleep(removeGrace - time.Nanosecond)
		w.wantLinked("during the grace", "a:1", "b:1")
		time.Sleep(time.Nanosecond)
		w.wantLinked("after the grace", "a:1")
	})
}

func TestSetTopologyStartsAStrategyAfterTheOldOne(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct{ returns, starts time.Duration }{
		{time.Second, time.Second},
		{time.Minute, 5 * time.Second},
	} {
		runInWorld(t, tt.returns.String(), nil, func(w *world) {
			old := runFunc(func(ctx context.Context, _ cluster.Discovery) error {
				<-ctx.Done()
				time.Sleep(tt.returns)
				return nil
			})
			w.start([]cluster.Topology{{Name: "web", Strategy: old}})
			synctest.Wait()
			src := newSource()
			w.set(cluster.Topology{Name: "web", Strategy: src})
			time.Sleep(tt.starts - time.Nanosecond)
			synctest.Wait()
			early := src.ran()
			time.Sleep(time.Nanosecond)
			synctest.Wait()
			if early != 0 || src.ran() != 1 {
				w.Errorf("the old one returns after %s: run %d times before %s and %d after it, want 0 and 1", tt.returns, early, tt.starts, src.ran())
			}
			time.Sleep(tt.returns)
		})
	}
}

func TestRemoveTopologyDisconnectsOnAPlainTransport(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1", "c:1"), func(w *world) {
		web, db := newSource(), newSource()
		w.start([]cluster.Topology{{Name: "web", Strategy: web}, {Name: "db", Strategy: db}}, inside.WithTransport(plain{w.me}))
		web.report(list("a:1", "b:1"), hint("c:1"))
		db.report(list("b:1"))
		w.remove("web")
		time.Sleep(removeGrace - time.Nanosecond)
		w.wantLinked("during the grace", "a:1", "b:1", "c:1")
		time.Sleep(time.Nanosecond)
		w.wantLinked("after it", "b:1")
		if st := hidden.Get(w.sup).Status(); len(st.Topologies) != 1 || db.ran() != 1 {
			w.Errorf("status: %+v; the other was run %d times", st, db.ran())
		}
		w.set(cluster.Topology{Name: "web", Strategy: hosts{"a:1"}})
		w.wantLinked("a topology may come back", "a:1", "b:1")
	})
}

func TestSetTopologyFromManyGoroutines(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.start(nil)
		done := make(chan error)
		for range 20 {
			go func() { done <- w.sup.SetTopology(cluster.Topology{Name: "web", Strategy: hosts{"a:1"}}) }()
		}
		for range 20 {
			if err := <-done; err != nil {
				w.Error(err)
			}
		}
		w.wantLinked("at the end", "a:1")
		if st := hidden.Get(w.sup).Status(); len(st.Topologies) != 1 {
			w.Errorf("%+v", st)
		}
	})
}

// A dial that succeeds after its topology was removed must not leave a link.
func TestRemoveTopologyWhileItDials(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		own := &dialRecorder{Transport: w.join("own:1"), delay: time.Second}
		w.start([]cluster.Topology{{Name: "web", Strategy: hosts{"a:1"}}}, inside.WithTransport(plain{own}), cluster.WithRemoveGrace(0))
		synctest.Wait()
		w.remove("web")
		time.Sleep(time.Minute)
		if links := own.Links(); len(links) > 0 {
			w.Errorf("still linked: %v", links)
		}
	})
}

func TestRemoveTopologyStopsTheStrategy(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		var stopped atomic.Bool
		w.start([]cluster.Topology{{Name: "web", Strategy: runFunc(func(ctx context.Context, _ cluster.Discovery) error {
			<-ctx.Done()
			stopped.Store(true)
			return nil
		})}})
		synctest.Wait()

		w.remove("web")
		if !stopped.Load() {
			w.Error("the strategy is still running")
		}
	})
}

func TestAReaddedTopologyWithFunctionsStartsWithoutLinks(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		old := &functions{linked: map[cluster.Node]bool{"unlisted:1": true}}
		w.start([]cluster.Topology{old.topology("web", hosts{})}, inside.WithTransport(nil))
		synctest.Wait()
		w.remove("web")
		time.Sleep(time.Minute)

		w.set((&functions{slow: time.Second}).topology("web", hosts{}))
		if got := linked(w.sup); len(got) > 0 {
			w.Errorf("linked with %v before ListNodes has returned", got)
		}
	})
}

func TestSetTopologyAlwaysRestartsOnlyItsStrategy(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		web, db := newSource(), newSource()
		w.start([]cluster.Topology{{Name: "web", Strategy: web}, {Name: "db", Strategy: db}})
		synctest.Wait()
		w.set(cluster.Topology{Name: "web", Strategy: web})
		if web.ran() != 2 || db.ran() != 1 {
			w.Errorf("run %d and %d times, want 2 and 1", web.ran(), db.ran())
		}
		if w.sup.RemoveTopology("other") == nil {
			w.Error("RemoveTopology accepts an unknown name")
		}
	})
}

func TestSetTopologyMovesATopologyFromTheFunctionsToTheTransport(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		f := &functions{}
		w.start([]cluster.Topology{f.topology("web", hosts{"a:1"})})
		w.wantLinked("in the pool")
		w.set(cluster.Topology{Name: "web", Strategy: hosts{"a:1"}})
		w.wantPool(f, "a:1")
		time.Sleep(removeGrace)
		w.wantPool(f)
		w.wantLinked("moved", "a:1")
	})
}

func TestFrequentSetsPostponeNoDrop(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		w.startPlain().report(list("a:1", "b:1"))
		for range 3 {
			w.wantLinked("during the grace", "a:1", "b:1")
			w.set(cluster.Topology{Name: "test", Strategy: polls(list("a:1"))})
			time.Sleep(removeGrace / 3)
		}
		w.wantLinked("after it", "a:1")
	})
}

func TestSetTopologyInheritsUntilTheFirstGoodAnswer(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.startPlain().report(list("a:1", "down:1"), list("down:1"))
		src := newSource()
		w.set(cluster.Topology{Name: "test", Strategy: src})
		time.Sleep(removeGrace + time.Second)
		w.wantLinked("the new strategy may list it", "a:1")

		src.report(hint())
		time.Sleep(hintTTL - 1)
		w.wantListing("down:1", status.Hinted)
		time.Sleep(time.Nanosecond)
		w.wantListing("down:1", "")
		w.wantLinked("both became hints", "a:1")
	})
}

func TestAFinishedStrategyDoesNotAdoptTheNodesOfTheOldOne(t *testing.T) {
	t.Parallel()
	for name, seeds := range map[string][]cluster.Node{"with hints": nodes("seed:1"), "without an answer": nil} {
		runInWorld(t, name, nodes("a:1"), func(w *world) {
			w.startPlain().report(list("a:1", "down:1", "seed:1"))
			w.set(cluster.Topology{Name: "test", Strategy: runFunc(func(_ context.Context, d cluster.Discovery) error {
				if seeds != nil {
					d.Report(hint(seeds...))
				}
				return nil
			})})

			time.Sleep(2 * hintTTL)
			w.wantLinked("a hint lasts while it is linked", "a:1")
			w.wantListing("down:1", "")
			for _, n := range seeds {
				w.wantListing(n, status.Listed)
			}

			w.join("seed:1")
			must(w, w.converged(time.Minute))
		})
	}
}

func TestTheFunctionsOfARemovedTopologyAreReleased(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		var released atomic.Bool
		f := &functions{linked: map[cluster.Node]bool{"foreign:1": true}, before: func(op string) error {
			if released.Load() {
				w.Errorf("%s is called after the last event", op)
			}
			return nil
		}}
		w.start([]cluster.Topology{f.topology("test", hosts{"a:1"})}, inside.WithTransport(nil))
		time.Sleep(time.Second)
		events := w.sup.Events(w.Context())
		w.remove("test")
		time.Sleep(removeGrace)
		w.wantEvents("after the grace", events, cluster.Event{Kind: cluster.CurrentLinks},
			cluster.Event{Kind: cluster.NodeDisconnected, Node: "a:1", Topology: "test", Pool: true, Cause: cluster.CauseDisconnected},
			cluster.Event{Kind: cluster.NodeDisconnected, Node: "foreign:1", Topology: "test", Pool: true, Cause: cluster.CauseDisconnected})

		released.Store(true)
		time.Sleep(time.Minute)
		w.wantPool(f, "foreign:1")
		if n := w.sup.Members().Len(); n != 0 { // without Self, this node is none
			w.Errorf("there are %d members, want 0", n)
		}
	})
}

func TestRemovingASilentTopologyEndsTheWait(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		w.start([]cluster.Topology{{Name: "silent", Strategy: newSource()}, {Name: "web", Strategy: hosts{}}})
		time.AfterFunc(time.Second, func() { _ = w.sup.RemoveTopology("silent") })
		wantReadyAfter(w.T, w.sup, time.Second, time.Second)
	})
}
