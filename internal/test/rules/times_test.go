package rules_test

import (
	"context"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/internal/test/inside"
)

// These tests check lower and upper bounds for the times in DESIGN.md, with default settings.

func TestRule04_ALinkMustLastASecondToBeDialledImmediately(t *testing.T) {
	t.Parallel()
	for lasted, want := range map[time.Duration][]cluster.Node{time.Second - 1: nil, time.Second: nodes("a:1")} {
		runInWorld(t, lasted.String(), nodes("a:1"), func(w *world) {
			w.startOne().report(list("a:1"))
			time.Sleep(lasted)
			w.net.Break("me:1", "a:1")
			w.wantLinked("right after the loss", want...)
		})
	}
}

func TestRule04_AReportedNodeIsDialledWhileItsReporterIsLinked(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		w.link("a:1", "b:1")
		w.net.Cut("me:1", "b:1")
		tr := &dialRecorder{Transport: w.me}
		w.startOne(inside.WithTransport(tr)).report(list("a:1"))
		dialsInAMinute := func() int {
			began := time.Now()
			time.Sleep(time.Minute)
			return len(tr.since(began, "b:1"))
		}

		time.Sleep(2 * hintTTL)
		if dialsInAMinute() == 0 {
			w.Error("it is no longer dialled")
		}
		w.net.Transport("a:1").Crash()
		time.Sleep(time.Second)
		if n := dialsInAMinute(); n > 0 {
			w.Errorf("it was dialled %d times after the reporter's crash", n)
		}
	})
}

func TestRule05_ALookupIsReportedFiveSecondsAfterItsTimeout(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		timedOut := make(chan struct{})
		hangs := cluster.Poll(time.Second, func(ctx context.Context, _ cluster.Node) ([]cluster.Node, error) {
			<-ctx.Done()
			close(timedOut)
			<-w.Context().Done()
			synctest.Wait() // until the strategy's context has ended, too
			return nil, ctx.Err()
		})
		w.start([]cluster.Topology{{Name: "test", Strategy: hangs}})

		<-timedOut
		time.Sleep(5*time.Second - 1)
		w.wantLogged("just before", map[string]int{warning: 0})
		time.Sleep(time.Nanosecond)
		w.wantLogged("after 5 seconds", map[string]int{warning: 1})
	})
}

func TestPollConfirmsAnEmptyAnswerInTenSeconds(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		lookups, firstEmpty := 0, make(chan struct{})
		source := cluster.Poll(time.Hour, func(context.Context, cluster.Node) ([]cluster.Node, error) {
			switch lookups++; lookups {
			case 1:
				return nodes("me:1", "a:1"), nil
			case 2:
				close(firstEmpty)
			}
			return nil, nil
		})
		w.start([]cluster.Topology{{Name: "test", Strategy: source}}, inside.WithTransport(plain{w.me}))

		<-firstEmpty
		time.Sleep(10*time.Second + removeGrace - 1)
		w.wantLinked("just before", "a:1")
		time.Sleep(time.Nanosecond)
		w.wantLinked("after 10 seconds and the grace")
	})
}

func TestTheLongestDurationMeansNever(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		const never = math.MaxInt64
		w.net.Hang("hangs:1")
		src := w.startOne(cluster.WithConnectTimeout(never), cluster.WithRemoveGrace(never), cluster.WithHintTTL(never))
		src.report(list("a:1", "hangs:1"), list(), hint("b:1"), failure(), hint())
		w.net.Transport("b:1").Crash()
		time.Sleep(24 * time.Hour)

		w.join("b:1")
		time.Sleep(maxBackoff)
		w.wantLinked("a day later", "a:1", "b:1")
		w.wantLogged("a day later", map[string]int{"call=": 0})

		w.set(cluster.Topology{Name: "test", Strategy: cluster.Poll(never, func(context.Context, cluster.Node) ([]cluster.Node, error) {
			return nodes("me:1", "a:1"), nil
		})})
		answered := time.Now()
		time.Sleep(24 * time.Hour)
		if last := hidden.Get(w.sup).Status().Topologies[0].LastAnswer; !last.Equal(answered) {
			w.Errorf("the last lookup was at %s, want only one at %s", last, answered)
		}
	})
}
