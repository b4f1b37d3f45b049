package rules_test

import (
	"context"
	"reflect"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/strategy/static"
)

// zones is a strategy whose settings are nested.
type zones struct{ Hosts []map[string]hosts }

func (z zones) Equal(next cluster.Strategy) bool { return reflect.DeepEqual(z, next) }

func (z zones) Run(ctx context.Context, d cluster.Discovery) error {
	return z.Hosts[0]["eu"].Run(ctx, d)
}

func TestApplySeesAListThatWasEditedInPlace(t *testing.T) {
	t.Parallel()
	value, pointer := static.Strategy{Hosts: []string{"a:1"}}, &static.Strategy{Hosts: []string{"a:1"}}
	plain, nested := hosts{"a:1"}, hosts{"a:1"}
	for _, tt := range []struct {
		name     string
		strategy cluster.Strategy
		edit     func()
		equaler  bool
	}{
		{"a value", value, func() { value.Hosts[0] = "b:1" }, true},
		{"a pointer", pointer, func() { pointer.Hosts = []string{"b:1"} }, true},
		{"nested", zones{[]map[string]hosts{{"eu": nested}}}, func() { nested[0] = "b:1" }, true},
		{"a pointer without Equal", &plain, func() { plain[0] = "b:1" }, false},
	} {
		runInWorld(t, tt.name, nodes("a:1", "b:1"), func(w *world) {
			top := cluster.Topology{Name: "web", Strategy: tt.strategy}
			w.start([]cluster.Topology{top})
			time.Sleep(time.Second)
			w.apply(top)
			if restarted := w.sup.Status().Topologies[0].LastAnswer.Equal(time.Now()); restarted == tt.equaler {
				w.Errorf("restarted without a change: %t", restarted)
			}

			tt.edit()
			w.apply(top)
			time.Sleep(removeGrace)
			w.wantLinked("edited", "b:1")
		})
	}
}

func TestFrequentReloadsPostponeNothing(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		w.startOne().report(list("a:1", "b:1"))
		for range 3 {
			w.wantLinked("during the grace", "a:1", "b:1")
			w.apply(cluster.Topology{Name: "test", Strategy: polls(list("a:1"))})
			time.Sleep(removeGrace / 3)
		}
		w.wantLinked("after it", "a:1")
	})
}

// reload applies a strategy every second, for some seconds.
func (w *world) reload(seconds int, s cluster.Strategy) {
	w.Helper()
	for range seconds {
		w.apply(cluster.Topology{Name: "test", Strategy: s})
		time.Sleep(time.Second)
	}
}

func TestFrequentReloadsNeitherDelayNorHurryTheConfirmationOfAnEmptyAnswer(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.start(nil)
		w.reload(9, polls(list("me:1")))
		if state := w.sup.Members().Self().State; state != cluster.NotReady {
			w.Errorf("after 9 seconds, the first node is %s", state)
		}
		w.reload(2, polls(list("me:1")))
		if state := w.sup.Members().Self().State; state != cluster.Ready {
			w.Errorf("after 11 seconds, the first node is %s", state)
		}

		w.reload(1, polls(list("a:1")))
		w.reload(10+29, polls(list()))
		w.wantLinked("the confirmation and most of the grace", "a:1")
		w.reload(2, polls(list()))
		w.wantLinked("after the grace")
	})
}

func TestOldEmptyAnswersDoNotConfirmANewOne(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.start(nil)
		w.reload(1, polls(list("a:1")))
		w.reload(7, polls(list()))
		w.reload(60, polls(failure()))

		w.reload(1, polls(list()))
		time.Sleep(removeGrace)
		w.wantLinked("the confirmation has delayed the grace", "a:1")
	})
}

// slowly returns a Poller whose lookups take some time.
func slowly(took time.Duration, a cluster.Answer) cluster.Strategy {
	return cluster.Poller{Interval: 5 * time.Second, Lookup: func(ctx context.Context, _ cluster.Discovery) cluster.Answer {
		select {
		case <-time.After(took):
			return a
		case <-ctx.Done():
			return failure()
		}
	}}
}

func TestReloadsKeepTheTimeoutOfASlowSource(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		w.startOne().report(list("a:1", "b:1"))
		for range 3 {
			w.apply(cluster.Topology{Name: "test", Strategy: slowly(6*time.Second, list("a:1"))})
			time.Sleep(25 * time.Second)
		}
		w.wantLinked("after the grace", "a:1")
	})
}

func TestTheSuccessorOfASilentSourceHasTimeToAnswer(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		hangs := cluster.Poller{Interval: time.Minute, Lookup: func(ctx context.Context, _ cluster.Discovery) cluster.Answer {
			<-ctx.Done()
			return cluster.Answer{Provisional: true}
		}}
		w.start([]cluster.Topology{{Name: "test", Strategy: hangs}})
		time.Sleep(44 * time.Second)
		w.apply(cluster.Topology{Name: "test", Strategy: slowly(3*time.Second, list("a:1"))})
		wantJoinedAfter(w.T, w.sup, 3*time.Second, 3*time.Second)
	})
}

func TestRule11_ReloadsRepeatNoWarning(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.start(nil)
		w.reload(20, polls(cluster.Answer{Nodes: nodes("a:1"), Skipped: []error{errSource}}))
		w.reload(20, runFunc(func(context.Context, cluster.Discovery) error { panic("test panic") }))
		w.wantLogged("after the reloads", map[string]int{"broken records": 1, "recovered from a panic": 1})
	})
}

func TestFrequentReloadsNeitherRepeatNorHideAFailure(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.start(nil)
		w.reload(5, polls(failure()))
		w.reload(5, polls(list("a:1")))
		w.wantLogged("it failed for a while", map[string]int{"discovery failed": 1, "discovery works again": 1})

		w.reload(60, slowly(2*time.Second, list()))
		w.wantLogged("each reload cancels a slow lookup", map[string]int{"has not answered": 1})
	})
}

func TestApplyInheritsUntilTheFirstGoodAnswer(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.startOne().report(list("a:1", "down:1"), list("down:1"))
		src := newSource()
		w.apply(cluster.Topology{Name: "test", Strategy: src})
		time.Sleep(removeGrace + time.Second)
		w.wantLinked("the new strategy may list it", "a:1")

		src.report(hint())
		time.Sleep(hintTTL - 1)
		w.wantExplained("down:1", "has listed")
		time.Sleep(time.Nanosecond)
		w.wantExplained("down:1", "is unknown")
		w.wantLinked("both became hints", "a:1")
	})
}

func TestATopologyHasItsOwnTimes(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		src := w.startOne()
		w.apply(cluster.Topology{Name: "test", Strategy: src, RemoveGrace: time.Second, HintTTL: time.Minute})
		src.report(list("a:1"), list(), hint("b:1"))
		time.Sleep(time.Second)
		w.wantLinked("after its grace", "b:1")

		w.net.Transport("b:1").Crash()
		time.Sleep(time.Minute - 1)
		w.wantExplained("b:1", "has listed")
		time.Sleep(time.Nanosecond)
		w.wantExplained("b:1", "is unknown")
	})
}

func TestRemovingTheLastTopologyLeavesTheCluster(t *testing.T) {
	inWorld(t, nodes("a:1", "seed:1"), func(w *world) {
		w.link("a:1", "seed:1")
		w.startOne().report(list("seed:1"))
		w.apply()
		time.Sleep(removeGrace - 1)
		w.wantLinked("during the grace", "a:1", "seed:1")
		time.Sleep(time.Nanosecond)
		w.wantLinked("after it")

		w.apply(cluster.Topology{Name: "test", Strategy: hosts{"seed:1"}})
		w.wantLinked("joined again", "a:1", "seed:1")
	})
}

func TestATransportIsReleased(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		var released atomic.Bool
		f := &functions{linked: map[cluster.Node]bool{"foreign:1": true}, before: func(op string) error {
			if released.Load() {
				w.Errorf("%s is called after the release", op)
			}
			return nil
		}}
		w.start([]cluster.Topology{f.topology("test", hosts{"a:1"})})
		time.Sleep(time.Second)
		events := w.sup.Events(w.Context())
		w.apply()
		time.Sleep(removeGrace)
		w.wantEvents("after the grace", events, cluster.CurrentLinks{Nodes: nodes("a:1", "foreign:1")},
			cluster.NodeDisconnected{Node: "a:1", Topology: "test", Cause: cluster.ErrRemoved, Duration: removeGrace + time.Second},
			cluster.NodeDisconnected{Node: "foreign:1", Cause: cluster.ErrRemoved, Duration: removeGrace + time.Second},
			cluster.TransportReleased{})

		released.Store(true)
		time.Sleep(time.Minute)
		w.wantPool(f, "foreign:1")
		if links := w.sup.Status().Links; len(links) > 0 {
			w.Errorf("the status still has %v", links)
		}
	})
}

func TestRemovingASilentTopologyEndsTheWait(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		w.startOne()
		time.AfterFunc(time.Second, func() { _ = w.sup.Apply(nil) })
		wantJoinedAfter(w.T, w.sup, time.Second, time.Second)
	})
}

func TestAGoneNodeRestartsTheConfirmationOfAnEmptyAnswer(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.start(nil)
		w.reload(1, polls(list("a:1", "b:1")))
		w.reload(2, polls(gone("b:1")))
		w.reload(1, polls(list()))
		if state := w.sup.Status().Topologies[0].State; state != status.SourceStarting {
			w.Errorf("after one empty lookup, the source is %s", state)
		}
	})
}
