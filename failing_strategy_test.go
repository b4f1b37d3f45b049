package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/async/timing"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/internal/status"
	"github.com/libcluster-go/cluster/web"
)

func TestRule01_AFailureNeverRemovesANode(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func(*source){
		"an answer with an error": func(s *source) { s.report(failure()) },
		"Run fails":               func(s *source) { s.end <- errSource },
		"Run panics":              func(s *source) { s.end <- errPanic },
		"a malformed node":        func(s *source) { s.report(list("not a node")) },
	} {
		runInWorld(t, name, nodes("a:1", "b:1"), func(w *world) {
			src := w.startPlain()
			src.report(list("a:1", "b:1"))
			w.wantLinked("at first", "a:1", "b:1")
			for range 100 {
				fail(src)
				time.Sleep(time.Minute)
			}
			w.wantLinked("after 100 failures", "a:1", "b:1")
			w.net.Break("me:1", "a:1")
			w.wantLinked("a lost link is replaced meanwhile", "a:1", "b:1")
		})
	}
}

func TestRule01_SkippedRecords(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ nodes, keep, want []cluster.Node }{
		"all":               {nil, nil, nodes("a:1", "b:1")},
		"all but this node": {nodes("me:1"), nil, nodes("a:1", "b:1")},
		"one":               {nodes("a:1"), nil, nodes("a:1")},
		"one, and one kept": {nil, nodes("a:1"), nodes("a:1")},
	} {
		runInWorld(t, name, nodes("a:1", "b:1"), func(w *world) {
			w.startPlain().report(list("a:1", "b:1"), cluster.Answer{Nodes: tt.nodes, Unready: tt.keep, Skipped: []error{errSource}, Complete: true})
			time.Sleep(time.Minute)
			w.wantLinked("after the grace", tt.want...)
			if failing := hidden.Get(w.sup).Status().Topologies[0].State == status.SourceFailing; failing != (len(tt.want) == 2) {
				w.Errorf("the source is failing: %t", failing)
			}
		})
	}
}

// slowCall succeeds after d, unless ctx ends first.
func slowCall(ctx context.Context, d time.Duration) error {
	select {
	case <-timing.Due(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func TestASlowSourceGetsMoreTime(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.ask(time.Second, 5*time.Minute, func(ctx context.Context, _ int) ([]cluster.Node, error) {
			return nodes("a:1"), slowCall(ctx, 11*time.Second)
		})
		w.wantLogged("the timeout stays long enough", map[string]int{warning: 1, "failures=2": 1})
	})
}

func TestRule07_TheBackoffIsResetAfterAHealthyRun(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		src := w.startOne()
		for range 9 {
			src.end <- errSource
		}
		time.Sleep(maxBackoff + time.Minute)
		src.end <- errSource
		time.Sleep(101 * time.Millisecond)
		if n := src.ran(); n != 11 {
			w.Errorf("run %d times, want 11", n)
		}
	})
}

func TestAnAnswerAfterRunHasReturnedIsIgnored(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		src := w.startOne()
		src.end <- nil
		src.report(list("a:1"))
		w.wantLinked("too late")
	})
}

func TestRule07_AnErrorThatIsANilPointer(t *testing.T) {
	t.Parallel()
	var broken *fs.PathError
	for name, err := range map[string]error{"plain": broken, "wrapped": fmt.Errorf("open: %w", broken)} {
		runInWorld(t, name, nil, func(w *world) {
			f, src := &functions{before: func(string) error { return err }}, newSource()
			w.start([]cluster.Topology{f.topology("test", src)})
			web.Handler(w.sup)
			src.report(cluster.Answer{Nodes: nodes("a:1"), Err: err, Skipped: []error{err}})
			st := hidden.Get(w.sup).Status().Topologies[0]
			for _, text := range []string{st.LastError, st.Skipped, st.ListError, st.Nodes[0].LastError} {
				if !strings.Contains(text, "nil pointer") {
					w.Errorf("got %q in %+v", text, st)
				}
			}
		})
	}
}

type writerFunc func()

func (f writerFunc) Write(p []byte) (int, error) { f(); return len(p), nil }

func TestRule02_ASilentStrategyStartsTheGraceAgain(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		w.startPlain().report(list("a:1", "b:1"), list("a:1"))
		src := newSource()
		w.set(cluster.Topology{Name: "test", Strategy: src})
		time.Sleep(time.Minute) // so long that it counts as a failure

		src.report(list("a:1"))
		time.Sleep(removeGrace - time.Second)
		w.wantLinked("during the grace", "a:1", "b:1")
		time.Sleep(2 * time.Second)
		w.wantLinked("after it", "a:1")
	})
}

func TestSkippedRecordsDoNotHideTheErrorOfAnAnswer(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		w.startOne().report(cluster.Answer{Err: errSource, Skipped: []error{errors.New("a bad record")}})
		if st := hidden.Get(w.sup).Status().Topologies[0]; st.LastError != errSource.Error() || st.Skipped != "a bad record" {
			w.Errorf("status: %+v", st)
		}
	})
}

func TestRule07_AStrategyThatFailsAffectsNothingElse(t *testing.T) {
	t.Parallel()
	for name, fail := range map[string]func() error{
		"an error": func() error { return errSource },
		"a panic":  func() error { panic("test panic") },
		"Goexit":   func() error { runtime.Goexit(); return nil }, // as t.FailNow does
	} {
		runInWorld(t, name, nodes("a:1", "b:1"), func(w *world) {
			var runs []time.Time
			bad := runFunc(func(_ context.Context, d cluster.Discovery) error {
				runs = append(runs, time.Now())
				d.Report(list("a:1"))
				return fail()
			})
			good := newSource()
			w.start([]cluster.Topology{{Name: "bad", Strategy: bad}, {Name: "good", Strategy: good}})
			good.report(list("b:1"))
			time.Sleep(time.Hour)
			w.wantLinked("after an hour", "a:1", "b:1")
			w.sup.Stop()
			must(w, w.sup.Wait())
			for i := 1; i < len(runs); i++ {
				if d := runs[i].Sub(runs[i-1]); d > maxBackoff || i == 1 && d > 100*time.Millisecond {
					w.Errorf("%s between runs %d and %d", d, i, i+1)
				}
			}
			if n, most := len(runs), int(time.Hour/maxBackoff*4); n < most/4 || n > most || good.ran() != 1 {
				w.Errorf("run %d times, want about %d, and the good one %d times, want once", n, most/2, good.ran())
			}
		})
	}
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
