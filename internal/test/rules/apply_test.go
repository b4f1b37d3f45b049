package rules_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
)

func TestInvalidApplyChangesNothing(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		src, added := newSource(), newSource()
		w.start([]cluster.Topology{{Name: "web", Strategy: src}})
		src.report(list("a:1"))
		if err := w.sup.Apply([]cluster.Topology{{Name: "new", Strategy: added}, {Name: "bad"}}); err == nil {
			w.Fatal("Apply accepted an invalid topology")
		}
		time.Sleep(time.Hour)
		w.wantLinked("the old topologies keep running", "a:1")
		if st := w.sup.Status().Topologies; len(st) != 1 || st[0].Name != "web" || src.ran() != 1 || added.ran() != 0 {
			w.Errorf("%+v; run %d and %d times", st, src.ran(), added.ran())
		}
	})
}

// withEqual is a strategy that can't be compared with ==, but has an Equal method.
type withEqual struct {
	*source

	settings []string
}

func (a withEqual) Equal(b cluster.Strategy) bool {
	other, ok := b.(withEqual)
	return ok && slices.Equal(a.settings, other.settings)
}

// incomparable is like withEqual, but has no Equal method.
type incomparable struct {
	*source

	settings []string
}

func TestApplyRestartsChangedStrategies(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		with func(src *source, setting string) cluster.Strategy
		runs int // after the same settings were applied again
	}{
		{"a pointer", func(src *source, _ string) cluster.Strategy { return src }, 1},
		{"with Equal", func(src *source, s string) cluster.Strategy { return withEqual{src, []string{s}} }, 1},
		{"without Equal", func(src *source, s string) cluster.Strategy { return incomparable{src, []string{s}} }, 2},
	} {
		runInWorld(t, tt.name, nil, func(w *world) {
			src := newSource()
			w.start([]cluster.Topology{{Name: "web", Strategy: tt.with(src, "x")}})
			synctest.Wait()
			w.apply(cluster.Topology{Name: "web", Strategy: tt.with(src, "x")})
			if src.ran() != tt.runs {
				w.Errorf("run %d times, want %d", src.ran(), tt.runs)
			}
			w.apply(cluster.Topology{Name: "web", Strategy: withEqual{src, []string{"y"}}})
			if src.ran() != tt.runs+1 {
				w.Error("a different strategy was treated as unchanged")
			}
		})
	}
}

func TestApplyOfAnotherStrategyKeepsTheNodes(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		old, src := newSource(), newSource()
		w.start([]cluster.Topology{{Name: "web", Strategy: old}})
		old.report(list("a:1", "b:1"))
		w.apply(cluster.Topology{Name: "web", Strategy: src})
		old.report(gone("a:1"))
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

func TestApplyStartsAStrategyAfterTheOldOne(t *testing.T) {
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
			w.apply(cluster.Topology{Name: "web", Strategy: src})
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

func TestApplyRemovesATopology(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1", "c:1"), func(w *world) {
		web, db := newSource(), newSource()
		w.start([]cluster.Topology{{Name: "web", Strategy: web}, {Name: "db", Strategy: db}})
		web.report(list("a:1", "b:1"), hint("c:1"))
		db.report(list("b:1"))
		w.apply(cluster.Topology{Name: "db", Strategy: db})
		time.Sleep(removeGrace - time.Nanosecond)
		w.wantLinked("during the grace", "a:1", "b:1", "c:1")
		time.Sleep(time.Nanosecond)
		w.wantLinked("after it", "b:1")
		if st := w.sup.Status(); len(st.Topologies) != 1 || db.ran() != 1 {
			w.Errorf("status: %+v; the other was run %d times", st, db.ran())
		}
		w.apply(cluster.Topology{Name: "web", Strategy: hosts{"a:1"}})
		w.wantLinked("a topology may come back", "a:1", "b:1")
	})
}

func TestApplyMovesATopologyToAnotherTransport(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		other := newWorld(w.T, "a:1").me // on another network
		w.start([]cluster.Topology{{Name: "web", Strategy: hosts{"a:1"}}})
		synctest.Wait()
		w.apply(cluster.Topology{Name: "web", Strategy: hosts{"a:1"}, Transport: other})
		if len(other.Links()) != 1 || len(w.me.Links()) != 1 {
			w.Errorf("during the grace, the new transport has the links %v, and the old one %v", other.Links(), w.me.Links())
		}
		time.Sleep(removeGrace)
		synctest.Wait()
		if len(other.Links()) != 1 || len(w.me.Links()) != 0 || len(w.sup.Nodes()) != 1 {
			w.Errorf("after it, the new transport has the links %v, and the old one %v", other.Links(), w.me.Links())
		}
	})
}

func TestApplyFromManyGoroutines(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.start(nil)
		done := make(chan error)
		for range 20 {
			go func() { done <- w.sup.Apply([]cluster.Topology{{Name: "web", Strategy: hosts{"a:1"}}}) }()
		}
		for range 20 {
			if err := <-done; err != nil {
				w.Error(err)
			}
		}
		w.wantLinked("at the end", "a:1")
		if st := w.sup.Status(); len(st.Topologies) != 1 {
			w.Errorf("%+v", st)
		}
	})
}

func TestStartWithADoneContext(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		why := errors.New("why")
		ctx, cancel := context.WithCancelCause(w.Context())
		cancel(why)
		src := newSource()
		topologies := []cluster.Topology{{Name: "test", Strategy: src}}
		if err := cluster.Run(ctx, topologies, cluster.WithTransport(w.me)); err != nil {
			w.Errorf("Run: %v", err)
		}
		if _, err := cluster.Start(ctx, topologies, cluster.WithTransport(w.me)); !errors.Is(err, why) || !errors.Is(err, cluster.ErrStopped) {
			w.Errorf("Start: %v", err)
		}
		if err := cluster.Run(ctx, []cluster.Topology{{}}); err == nil {
			w.Error("Run accepts a wrong configuration")
		}
		if src.ran() > 0 {
			w.Error("the strategy was run")
		}
	})
}

// Run returns nil after its context has ended, so that a program can exit with status 0.
func TestRunReturnsNil(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		ctx, cancel := context.WithTimeout(w.Context(), time.Minute)
		defer cancel()
		began := time.Now()
		if err := cluster.Run(ctx, []cluster.Topology{{Name: "test", Strategy: hosts{"a:1"}}}, cluster.WithTransport(w.me), quiet()); err != nil || time.Since(began) != time.Minute {
			w.Errorf("%v after %s", err, time.Since(began))
		}
	})
}

// A dial that succeeds after its topology was removed must not leave a link.
func TestApplyRemovesATopologyWhileItDials(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		own := &dialRecorder{Transport: w.join("own:1"), delay: time.Second}
		w.start([]cluster.Topology{{Name: "web", Strategy: hosts{"a:1"}, Transport: own}}, cluster.WithRemoveGrace(0))
		synctest.Wait()
		w.apply()
		time.Sleep(time.Minute)
		if links := own.Links(); len(links) > 0 {
			w.Errorf("still linked: %v", links)
		}
	})
}

func TestApplyStopsTheStrategyOfARemovedTopology(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		var stopped atomic.Bool
		w.start([]cluster.Topology{{Name: "web", Strategy: runFunc(func(ctx context.Context, _ cluster.Discovery) error {
			<-ctx.Done()
			stopped.Store(true)
			return nil
		})}})
		synctest.Wait()

		w.apply()
		if !stopped.Load() {
			w.Error("the strategy is still running")
		}
	})
}

func TestApplyMovesAnUnchangedStrategyToAnotherTransport(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		other := newWorld(w.T, "a:1").me // on another network
		src := w.startOne()
		src.report(list("a:1"))

		w.apply(cluster.Topology{Name: "test", Strategy: src, Transport: other})
		src.report(list("a:1"))
		time.Sleep(removeGrace + time.Second)
		if len(other.Links()) != 1 || len(w.me.Links()) != 0 {
			w.Errorf("the new transport has the links %v, and the old one %v", other.Links(), w.me.Links())
		}
	})
}

// A slowEqual strategy takes a second to find that it hasn't changed.
type slowEqual struct{ *source }

func (slowEqual) Equal(cluster.Strategy) bool {
	time.Sleep(time.Second)
	return true
}

func TestTheApplyThatEndsLastWins(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		src := newSource()
		web := []cluster.Topology{{Name: "web", Strategy: slowEqual{src}}}
		w.start(web)
		done := make(chan error)
		go func() { done <- w.sup.Apply(web) }()
		synctest.Wait()

		w.apply()
		must(w, <-done)
		src.report(list("a:1"))
		w.wantLinked("the Apply that ends last counts", "a:1")
	})
}

func TestApplyChangesNothingIfStopComesFirst(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		web := cluster.Topology{Name: "web", Strategy: slowEqual{newSource()}}
		w.start([]cluster.Topology{web})
		done := make(chan error)
		go func() { done <- w.sup.Apply([]cluster.Topology{web, {Name: "db", Strategy: hosts{}}}) }()
		synctest.Wait()

		w.sup.Stop()
		err := <-done
		if st := w.sup.Status().Topologies; !errors.Is(err, cluster.ErrStopped) || len(st) != 1 {
			w.Errorf("got %v and the topologies %+v, want ErrStopped and only web", err, st)
		}
	})
}

// An optional strategy fails unless its settings are nil.
type optional struct {
	Ports  []int
	Labels map[string]string
}

func (optional) Equal(cluster.Strategy) bool { return false }

func (o optional) Run(context.Context, cluster.Discovery) error {
	if o.Ports != nil || o.Labels != nil {
		return fmt.Errorf("got %#v", o)
	}
	return nil
}

// The supervisor runs a copy of a strategy, to which nil may mean something other than empty.
func TestNilSettingsOfAStrategyStayNil(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		w.start([]cluster.Topology{{Name: "web", Strategy: optional{}}})
		must(w, w.converged(time.Second))
	})
}

func TestAReaddedTopologyWithFunctionsStartsWithoutLinks(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		old := &functions{linked: map[cluster.Node]bool{"unlisted:1": true}}
		w.start([]cluster.Topology{old.topology("web", hosts{})})
		synctest.Wait()
		w.apply()
		time.Sleep(time.Minute)

		w.apply((&functions{slow: time.Second}).topology("web", hosts{}))
		if got := w.sup.Nodes(); len(got) > 0 {
			w.Errorf("linked with %v before ListNodes has returned", got)
		}
	})
}
