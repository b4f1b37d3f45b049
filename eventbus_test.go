package cluster_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	. "github.com/libcluster-go/cluster/internal/testkit/harness"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

func TestASlowReaderOfEvents(t *testing.T) {
	InWorld(t, Nodes("a:1"), func(w *World) {
		src := w.StartOne()
		slow := w.Sup.Events(w.Context())
		src.Report(List("a:1"))
		for range 1030 {
			src.Report(Failure())
		}
		if first := <-slow; first.Kind != cluster.EventsMissed || first.Count < 1000 {
			w.Errorf("the first event is %+v, want EventsMissed with the number of events that were missed", first)
		}
		if s := <-slow; s.Kind != cluster.CurrentLinks || len(s.Links) != 1 || s.Links[0].Node != "a:1" {
			w.Errorf("the second event is %+v, want a snapshot with a:1", s)
		}
	})
}

func TestEachEventIsEitherReadOrCountedAsMissed(t *testing.T) {
	InWorld(t, nil, func(w *World) {
		src := w.StartOne()
		ctx, cancel := context.WithCancel(w.Context())
		slow := w.Sup.Events(ctx)
		const failures = 2100 // the queue overflows twice
		for range failures {
			src.Report(Failure())
		}
		cancel()

		total := 0
		for e := range slow {
			if e.Kind == cluster.EventsMissed {
				total += e.Count
			} else if e.Kind != cluster.CurrentLinks {
				total++
			}
		}
		if total != failures {
			w.Errorf("%d events were read or counted as missed, want %d", total, failures)
		}
	})
}

func TestAReaderWithinTheLimitMissesNothing(t *testing.T) {
	t.Parallel()
	for name, stops := range map[string]bool{"while the supervisor runs": false, "after it has stopped": true} {
		RunInWorld(t, name, nil, func(w *World) {
			src := w.StartOne()
			events := w.Sup.Events(w.Context())
			<-events
			const failures = 1024
			for range failures {
				src.Report(Failure())
			}
			if stops {
				w.Sup.Stop()
			}

			for i := 1; i <= failures; i++ {
				if e := <-events; e.Kind != cluster.StrategyFailed || e.Count != i {
					w.Fatalf("event %d is %+v", i, e)
				}
			}
			w.Sup.Stop()
			if e, open := <-events; open {
				w.Errorf("got %+v, want a closed channel", e)
			}
		})
	}
}

// The test measures the heap, so it can't run in parallel.
func TestAnIdleReaderOfEventsIsSmall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := NewWorld(t)
		w.StartOne()
		const readers = 1000
		before := testutil.LiveHeap()
		for range readers {
			w.Sup.Events(w.Context())
		}
		if each := (testutil.LiveHeap() - before) / readers; each > 10_000 {
			t.Errorf("a reader takes %d bytes; want at most 10 kB", each)
		}
	})
}

func BenchmarkIdleEventsReaders(b *testing.B) {
	for _, readers := range []int{10, 1000} {
		b.Run(fmt.Sprint(readers), func(b *testing.B) {
			sup := clustertest.Start(b, 1, clustertest.Options{}).Node(0)
			b.ReportAllocs()
			for b.Loop() {
				ctx, cancel := context.WithCancel(b.Context())
				for range readers {
					sup.Events(ctx)
				}
				cancel()
			}
		})
	}
}
