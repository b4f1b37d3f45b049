package rules_test

import (
	"context"
	"errors"
	"reflect"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/memory"
)

// wantEvents checks the events that are queued once all goroutines are idle.
func (w *world) wantEvents(when string, events <-chan cluster.Event, want ...cluster.Event) {
	w.Helper()
	synctest.Wait()
	var got []cluster.Event
	for len(events) > 0 {
		got = append(got, essentials(<-events))
	}
	if !reflect.DeepEqual(got, want) {
		w.Errorf("%s: got %d events, want %d", when, len(got), len(want))
		for _, e := range got {
			w.Errorf("got %T%+v", e, e)
		}
		for _, e := range want {
			w.Errorf("want %T%+v", e, e)
		}
	}
}

// essentials clears the fields that TestEventsIdentifyTheirLink checks.
func essentials(e cluster.Event) cluster.Event {
	v := reflect.New(reflect.TypeOf(e)).Elem()
	v.Set(reflect.ValueOf(e))
	for _, name := range []string{"Time", "Instance", "Transport", "Links"} {
		if field := v.FieldByName(name); field.IsValid() {
			field.SetZero()
		}
	}
	return v.Interface().(cluster.Event)
}

func TestEventsIdentifyTheirLink(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		src := w.startOne()
		src.report(list("a:1"))
		up := cluster.NodeConnected{Time: time.Now(), Node: "a:1", Instance: w.me.Links()[0].Instance, Transport: w.me, Topology: "test"}
		time.Sleep(time.Minute)

		events := w.sup.Events(w.Context())
		src.report(gone("a:1"))
		if s := (<-events).(cluster.CurrentLinks); len(s.Links) != 1 || s.Links[0] != up {
			w.Errorf("got %+v, want %+v", s, up)
		}
		if e := (<-events).(cluster.NodeDisconnected); !e.Time.Equal(time.Now()) || e.Instance != up.Instance || e.Transport != up.Transport {
			w.Errorf("got %+v after %+v", e, up)
		}
	})
}

func TestEventsOfNodes(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		var failing atomic.Bool
		failing.Store(true)
		f := &functions{before: func(op string) error {
			if failing.Load() && op != "ListNodes" {
				return errSource
			}
			return nil
		}}
		src := newSource()
		w.start([]cluster.Topology{f.topology("test", src)})
		events := w.sup.Events(w.Context())
		src.report(list("a:1"))
		failing.Store(false)
		w.wantEvents("a failed attempt", events, cluster.CurrentLinks{},
			cluster.ConnectFailed{Node: "a:1", Topology: "test", Attempt: 1, Err: errSource})
		time.Sleep(100 * time.Millisecond)
		w.wantEvents("a link", events, cluster.NodeConnected{Node: "a:1", Topology: "test"})
		time.Sleep(time.Minute)
		failing.Store(true)
		linked := w.sup.Status().Topologies[0].Nodes[0].Since
		src.report(gone("a:1"))
		failing.Store(false)
		w.wantEvents("a failed Disconnect", events,
			cluster.DisconnectFailed{Node: "a:1", Topology: "test", Attempt: 1, Err: errSource})
		e, ok := (<-events).(cluster.NodeDisconnected)
		if !ok || e.Node != "a:1" || e.Topology != "test" || !errors.Is(e.Cause, cluster.ErrRemoved) || e.Duration != time.Since(linked) {
			w.Errorf("disconnected: %+v", e)
		}
	})
}

func TestCausesOfADisconnect(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		end  func(w *world, src *source)
		want error
		back cluster.Node // linked afterwards
	}{
		{"broken", func(w *world, _ *source) { w.net.Break("me:1", "a:1") }, cluster.ErrLost, "a:1"},
		{"crashed", func(w *world, _ *source) { w.net.Transport("a:1").Crash() }, cluster.ErrLost, ""},
		{"closed", func(w *world, _ *source) { _ = w.net.Transport("a:1").Close() }, cluster.ErrLeft, ""},
		{"restarted", func(w *world, _ *source) { w.net.Transport("a:1").Crash(); w.join("a:1"); w.link("a:1", "me:1") }, cluster.ErrLost, "a:1"},
		{"moved", func(w *world, _ *source) { _ = w.net.Transport("a:1").Move("b:1") }, cluster.ErrMoved, "b:1"},
		{"removed", func(_ *world, src *source) { src.report(gone("a:1")) }, cluster.ErrRemoved, ""},
	} {
		runInWorld(t, tt.name, nodes("a:1"), func(w *world) {
			src := w.startOne()
			src.report(list("a:1"))
			time.Sleep(time.Minute)
			events := w.sup.Events(w.Context())
			<-events
			tt.end(w, src)
			e, ok := (<-events).(cluster.NodeDisconnected)
			if !ok || !errors.Is(e.Cause, tt.want) || e.Node != "a:1" || e.Topology != "test" || e.Duration != time.Minute {
				w.Errorf("got %+v, want the cause %v", e, tt.want)
			}
			if tt.back != "" {
				w.wantLinked("afterwards", tt.back)
			}
		})
	}
}

func TestEventsOfStrategies(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		src := w.startOne()
		events := w.sup.Events(w.Context())
		src.report(failure(), failure(), hint(), hint())
		w.wantEvents("after two failures and two answers", events, cluster.CurrentLinks{},
			cluster.StrategyFailed{Topology: "test", Failures: 1, Err: errSource},
			cluster.StrategyFailed{Topology: "test", Failures: 2, Err: errSource},
			cluster.StrategyRecovered{Topology: "test", Failures: 2})
	})
}

// Each transport's link has its own events, but Nodes lists the node only once.
func TestEventsOfOneNodeOnTwoTransports(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		w, other := newWorld(t, "a:1"), newWorld(t, "a:1")
		w.start([]cluster.Topology{{Name: "one", Strategy: hosts{"a:1"}}, {Name: "two", Strategy: hosts{"a:1"}, Transport: other.me}})
		synctest.Wait()
		events := w.sup.Events(t.Context())
		w.net.Transport("a:1").Crash()
		synctest.Wait()
		if got := w.sup.Nodes(); !slices.Equal(got, nodes("a:1")) {
			t.Errorf("linked with %v, want a:1 on the other transport", got)
		}
		first, second := <-events, <-events
		if s, ok := first.(cluster.CurrentLinks); !ok || !slices.Equal(s.Nodes, nodes("a:1")) {
			t.Errorf("the first event is %+v", first)
		}
		if e, ok := second.(cluster.NodeDisconnected); !ok || e.Topology != "one" {
			t.Errorf("the second event is %+v", second)
		}
	})
}

func TestASlowReaderOfEvents(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		src := w.startOne()
		slow := w.sup.Events(w.Context())
		src.report(list("a:1"))
		for range 1030 {
			src.report(failure())
		}
		if first, ok := (<-slow).(cluster.Lagged); !ok || first.N < 1000 {
			w.Errorf("the first event is %+v, want Lagged with the number of events that were missed", first)
		}
		if s, ok := (<-slow).(cluster.CurrentLinks); !ok || !slices.Equal(s.Nodes, nodes("a:1")) {
			w.Errorf("the second event is %+v, want a snapshot with a:1", s)
		}
	})
}

// unnoticed is a transport whose changes show only when something else causes a step.
type unnoticed struct{ *memory.Transport }

func (unnoticed) Changed(context.Context) <-chan struct{} { return make(chan struct{}) }

func TestARestartBetweenTwoStepsIsReportedAsALeave(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		src := w.startOne(cluster.WithTransport(unnoticed{w.me}))
		src.report(list("a:1"))
		time.Sleep(time.Minute)
		events := w.sup.Events(w.Context())

		must(w, w.net.Transport("a:1").Close())
		w.join("a:1")
		w.link("a:1", "me:1")
		src.report(list("a:1"))
		w.wantEvents("its link was replaced", events, cluster.CurrentLinks{Nodes: nodes("a:1")},
			cluster.NodeDisconnected{Node: "a:1", Topology: "test", Cause: cluster.ErrLeft, Duration: time.Minute},
			cluster.NodeConnected{Node: "a:1", Topology: "test"})
	})
}

func TestAPartialConnectIsNoFailureEvenIfItsLinkHasEnded(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.net.Name("web:1", "a:1", "slow:1")
		w.net.Hang("slow:1")
		w.startOne().report(list("web:1"))
		w.wantLinked("during the dial", "a:1")
		w.net.Transport("a:1").Crash()
		synctest.Wait()

		events := w.sup.Events(w.Context())
		w.net.Heal()
		w.wantEvents("the dial has ended", events, cluster.CurrentLinks{})
		if n := w.sup.Status().Topologies[0].Nodes[0]; n.Attempts != 1 {
			w.Errorf("the status has %+v, want one attempt", n)
		}
	})
}
