package cluster_test

import (
	"context"
	"log/slog"
	"reflect"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/internal/status"
	"github.com/libcluster-go/cluster/internal/test/inside"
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
	if !reflect.DeepEqual(got, want) { //nolint:govet // the errors are the very ones that the test has returned
		w.Errorf("%s: got %d events, want %d", when, len(got), len(want))
		for _, e := range got {
			w.Errorf("got %+v", e)
		}
		for _, e := range want {
			w.Errorf("want %+v", e)
		}
	}
}

// essentials clears the fields that TestEventsIdentifyTheirLink checks.
func essentials(e cluster.Event) cluster.Event {
	e.Time, e.Instance, e.Links = time.Time{}, "", nil
	return e
}

func TestEventsIdentifyTheirLink(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		src := w.startOne()
		src.report(list("a:1"))
		up := cluster.Event{Kind: cluster.NodeConnected, Time: time.Now(), Node: "a:1", Instance: w.me.Links()[0].Instance, Topology: "test"}
		time.Sleep(time.Minute)

		events := w.sup.Events(w.Context())
		w.net.Transport("a:1").Crash()
		if s := <-events; len(s.Links) != 1 || !reflect.DeepEqual(s.Links[0], up) { //nolint:govet // it has no error
			w.Errorf("got %+v, want %+v", s, up)
		}
		if e := <-events; !e.Time.Equal(time.Now()) || e.Instance != up.Instance {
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
		w.start([]cluster.Topology{f.topology("test", src)}, cluster.WithRemoveGrace(0))
		events := w.sup.Events(w.Context())
		src.report(list("a:1"))
		failing.Store(false)
		w.wantEvents("a failed attempt", events, cluster.Event{Kind: cluster.CurrentLinks},
			cluster.Event{Kind: cluster.ConnectFailed, Node: "a:1", Topology: "test", Count: 1, Err: errSource})
		time.Sleep(100 * time.Millisecond)
		w.wantEvents("a link", events, cluster.Event{Kind: cluster.NodeConnected, Node: "a:1", Topology: "test", Pool: true})
		time.Sleep(time.Minute)
		failing.Store(true)
		src.report(list())
		failing.Store(false)
		w.wantEvents("a failed Disconnect", events,
			cluster.Event{Kind: cluster.DisconnectFailed, Node: "a:1", Topology: "test", Count: 1, Err: errSource})
		e := <-events
		if e.Kind != cluster.NodeDisconnected || e.Node != "a:1" || e.Topology != "test" || e.Cause != cluster.CauseDisconnected {
			w.Errorf("disconnected: %+v", e)
		}
	})
}

func TestCausesOfADisconnect(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name string
		end  func(w *world, src *source)
		want cluster.Cause
		back cluster.Node // linked afterwards
	}{
		{"broken", func(w *world, _ *source) { w.net.Break("me:1", "a:1") }, cluster.CauseLost, "a:1"},
		{"crashed", func(w *world, _ *source) { w.net.Transport("a:1").Crash() }, cluster.CauseLost, ""},
		{"closed", func(w *world, _ *source) { _ = w.net.Transport("a:1").Close() }, cluster.CauseLeft, ""},
		{"restarted", func(w *world, _ *source) { w.net.Transport("a:1").Crash(); w.join("a:1"); w.link("a:1", "me:1") }, cluster.CauseLost, "a:1"},
		{"moved", func(w *world, _ *source) { _ = w.net.Transport("a:1").Move("b:1") }, cluster.CauseMoved, "b:1"},
		{"removed", func(_ *world, src *source) { src.report(list()) }, cluster.CauseDisconnected, ""},
	} {
		runInWorld(t, tt.name, nodes("a:1"), func(w *world) {
			src := w.startPlain(cluster.WithRemoveGrace(0))
			src.report(list("a:1"))
			time.Sleep(time.Minute)
			events := w.sup.Events(w.Context())
			<-events
			tt.end(w, src)
			e := <-events
			if e.Kind != cluster.NodeDisconnected || e.Cause != tt.want || e.Node != "a:1" || e.Topology != "test" {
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
		w.wantEvents("after two failures and two answers", events, cluster.Event{Kind: cluster.CurrentLinks},
			cluster.Event{Kind: cluster.StrategyFailed, Topology: "test", Count: 1, Err: errSource},
			cluster.Event{Kind: cluster.StrategyFailed, Topology: "test", Count: 2, Err: errSource},
			cluster.Event{Kind: cluster.StrategyRecovered, Topology: "test", Count: 2})
	})
}

func TestEventsOfANodeThatIsAMemberAndInAPool(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.start([]cluster.Topology{{Name: "one", Strategy: hosts{"a:1"}}, (&functions{}).topology("two", hosts{"a:1"})})
		synctest.Wait()
		events := w.sup.Events(w.Context())
		w.net.Transport("a:1").Crash()
		synctest.Wait()

		before, e := <-events, <-events
		after := <-w.sup.Events(w.Context())
		if len(before.Links) != 2 || e.Topology != "one" || e.Pool || len(after.Links) != 1 || !after.Links[0].Pool {
			w.Errorf("got %+v, then %+v, and then %+v", before, e, after)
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
		if first := <-slow; first.Kind != cluster.EventsMissed || first.Count < 1000 {
			w.Errorf("the first event is %+v, want EventsMissed with the number of events that were missed", first)
		}
		if s := <-slow; s.Kind != cluster.CurrentLinks || len(s.Links) != 1 || s.Links[0].Node != "a:1" {
			w.Errorf("the second event is %+v, want a snapshot with a:1", s)
		}
	})
}

// unnoticed is a transport whose changes show only when something else causes a step.
type unnoticed struct{ *memory.Transport }

func (unnoticed) Monitor(context.Context, func()) {}

func TestARestartBetweenTwoStepsIsReportedAsALeave(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		src := w.startOne(inside.WithTransport(unnoticed{w.me}))
		src.report(list("a:1"))
		time.Sleep(time.Minute)
		events := w.sup.Events(w.Context())

		must(w, w.net.Transport("a:1").Close())
		w.join("a:1")
		w.link("a:1", "me:1")
		src.report(list("a:1"))
		w.wantEvents("its link was replaced", events, cluster.Event{Kind: cluster.CurrentLinks},
			cluster.Event{Kind: cluster.NodeDisconnected, Node: "a:1", Topology: "test", Cause: cluster.CauseLeft},
			cluster.Event{Kind: cluster.NodeConnected, Node: "a:1", Topology: "test"})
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
		w.wantEvents("the dial has ended", events, cluster.Event{Kind: cluster.CurrentLinks})
		if n := hidden.Get(w.sup).Status().Topologies[0].Nodes[0]; n.Attempts != 1 {
			w.Errorf("the status has %+v, want one attempt", n)
		}
	})
}

func TestTheLogSaysHowLongALinkHasLived(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		var log strings.Builder
		w.startOne(cluster.WithLogger(slog.New(slog.NewTextHandler(&log, nil)))).report(list("a:1"))
		time.Sleep(time.Minute)
		w.net.Transport("a:1").Crash()
		synctest.Wait()
		if !strings.Contains(log.String(), "connected_for=1m0s") {
			w.Errorf("the log lacks the duration:\n%s", &log)
		}
	})
}

// The supervisor has its own copy of these names, and the status page shows them.
func TestKindsAndCausesMatchTheSupervisors(t *testing.T) {
	t.Parallel()
	for public, own := range map[cluster.EventKind]status.Kind{
		cluster.NodeConnected: status.NodeConnected, cluster.NodeDisconnected: status.NodeDisconnected,
		cluster.ConnectFailed: status.ConnectFailed, cluster.DisconnectFailed: status.DisconnectFailed,
		cluster.StrategyFailed: status.StrategyFailed, cluster.StrategyRecovered: status.StrategyRecovered,
	} {
		if string(public) != string(own) {
			t.Errorf("the kind %q is %q in package status", public, own)
		}
	}
	for public, own := range map[cluster.Cause]status.Cause{
		cluster.CauseLost: status.CauseLost, cluster.CauseLeft: status.CauseLeft,
		cluster.CauseMoved: status.CauseMoved, cluster.CauseDisconnected: status.CauseDisconnected,
	} {
		if string(public) != string(own) {
			t.Errorf("the cause %q is %q in package status", public, own)
		}
	}
}
