package rules_test

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/async/timing"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/internal/status"
	"github.com/libcluster-go/cluster/internal/test/inside"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/web"
)

func TestRule01_SkippedRecords(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct{ nodes, keep, want []cluster.Node }{
		"all":               {nil, nil, nodes("a:1", "b:1")},
		"all but this node": {nodes("me:1"), nil, nodes("a:1", "b:1")},
		"one":               {nodes("a:1"), nil, nodes("a:1")},
		"one, and one kept": {nil, nodes("a:1"), nodes("a:1")},
	} {
		runInWorld(t, name, nodes("a:1", "b:1"), func(w *world) {
			w.startPlain().report(list("a:1", "b:1"), cluster.Answer{Nodes: tt.nodes, Keep: tt.keep, Skipped: []error{errSource}, Complete: true})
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

func TestRule04_AConnectThatTimedOutGetsMoreTime(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		timeouts := make(chan time.Duration, 100)
		top := (&functions{}).topology("test", hosts{"a:1"})
		top.Connect = func(ctx context.Context, _ cluster.Node) error {
			deadline, _ := ctx.Deadline()
			timeouts <- time.Until(deadline)
			return slowCall(ctx, time.Hour)
		}
		began := time.Now()
		w.start([]cluster.Topology{top})
		for _, seconds := range []int{5, 10, 20, 40, 40, 40, 40} {
			if got := <-timeouts; got != time.Duration(seconds)*time.Second {
				w.Errorf("got %s, want %ds", got, seconds)
			}
		}
		if pauses := time.Since(began) - 155*time.Second; pauses > 700*time.Millisecond {
			w.Errorf("paused for %s, want no pause after a long attempt", pauses)
		}
	})
}

func TestPollWithAClosedWake(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		wake, lookups := make(chan struct{}), make(chan time.Time, 2)
		close(wake)
		w.start([]cluster.Topology{{Name: "test", Strategy: strategy.Poller{Interval: time.Minute, Wake: wake, Lookup: func(context.Context, cluster.Discovery) cluster.Answer {
			lookups <- time.Now()
			return list("me:1", "a:1")
		}}}})
		if first, second := <-lookups, <-lookups; second.Sub(first) < 48*time.Second {
			w.Errorf("asked again after %s", second.Sub(first))
		}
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

func TestRule11_APanicIsLoggedOnceWithItsStack(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		f := &functions{linked: map[cluster.Node]bool{"b:1": true}, before: func(op string) error {
			if op != "ListNodes" {
				panic("test panic")
			}
			return nil
		}}
		src := newSource()
		w.start([]cluster.Topology{f.topology("test", src)}, cluster.WithRemoveGrace(0))
		src.report(list("a:1", "b:1"), list("a:1"), failure())
		for range 7 {
			src.end <- errPanic
		}
		w.wantLogged("Run, Connect and Disconnect", map[string]int{`stack="goroutine`: 3, "node=b:1 topology=test error=": 1})
	})
}

func TestRule11_CodeThatDoesNotReturn(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.start([]cluster.Topology{{Name: "test", Strategy: runFunc(func(_ context.Context, d cluster.Discovery) error {
			d.Logger.Info("hello")
			d.Report(list("a:1"))
			time.Sleep(time.Minute)
			return nil
		})}}, inside.WithTransport(&dialRecorder{Transport: w.me, delay: time.Minute}))
		synctest.Wait()
		w.set(cluster.Topology{Name: "test", Strategy: hosts{"a:1"}})

		time.Sleep(34 * time.Second)
		w.wantLogged("at first", map[string]int{"hello topology=test": 1, "strategy=rules_test.runFunc": 1, "Connect(a:1)": 0})
		time.Sleep(time.Minute)
		w.wantLogged("later", map[string]int{"Connect(a:1)": 1})
	})
}

type writerFunc func()

func (f writerFunc) Write(p []byte) (int, error) { f(); return len(p), nil }

func TestRule08_WaitNamesAStuckLoggerAndList(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		release := make(chan struct{})
		defer close(release)
		f := &functions{before: func(string) error { <-release; return nil }}
		log := slog.New(slog.NewTextHandler(writerFunc(func() { <-release }), nil))
		sup, err := cluster.Start(w.Context(), []cluster.Topology{f.topology("test", polls(failure()))}, cluster.WithLogger(log))
		must(w, err)
		synctest.Wait()

		sup.Stop()
		wantLines(w.T, sup.Wait(), []string{"logger"})
		wantLines(w.T, sup.Wait(), []string{"ListNodes"})
	})
}

func TestRule08_StopFromAStrategy(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		w.start(nil)
		w.set(cluster.Topology{Name: "test", Strategy: runFunc(func(context.Context, cluster.Discovery) error {
			w.sup.Stop()
			return nil
		})})
		must(w, w.sup.Wait())
	})
}

func TestRule11_APlannedRestartLogsNoWarning(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		w.startOne().report(list("a:1", "b:1"))
		time.Sleep(time.Minute)
		must(w, w.net.Transport("a:1").Close())
		w.net.Transport("b:1").Crash()
		time.Sleep(25 * time.Second)
		w.wantLogged("at first", map[string]int{"node=a:1 topology=test error=": 0, "node=b:1 topology=test error=": 1})
		time.Sleep(time.Minute)
		w.wantLogged("it isn't back", map[string]int{"node=a:1 topology=test error=": 1})
	})
}

// The node a:1 is linked at first, and gone:1 has left before this node has started.
func TestRule11_NodesThatHaveLeftAreNotLogged(t *testing.T) {
	polled := func(a cluster.Answer) cluster.Answer {
		a.Asked = time.Unix(1, 0)
		return a
	}
	withKeep := cluster.Answer{Nodes: nodes("me:1", "a:1"), Keep: nodes("gone:1"), Complete: true}
	for _, tt := range []struct {
		name        string
		first, then cluster.Answer
		after       time.Duration
		warnings    int
	}{
		{"dropped", list("me:1", "a:1"), list("me:1", "b:1"), time.Second, 0},
		{"no longer hinted", hint("me:1", "a:1"), hint("me:1", "b:1"), time.Second, 0},
		{"kept", withKeep, list("me:1", "b:1"), 10 * time.Second, 0},
		{"cached", polled(list("me:1", "a:1", "gone:1")), polled(list("me:1", "b:1")), 40 * time.Second, 0},
		{"cached hints", polled(hint("me:1", "a:1", "gone:1")), polled(hint("me:1", "b:1")), 40 * time.Second, 0},
		{"outlasts a cache", polled(list("me:1", "a:1", "gone:1")), list("me:1", "b:1"), 2 * time.Minute, 2},
	} {
		t.Run(tt.name, func(t *testing.T) {
			inWorld(t, nodes("a:1", "b:1"), func(w *world) {
				// The grace outlasts ten dials, however they are spread.
				src := newSource()
				w.start([]cluster.Topology{{Name: "test", Strategy: src}}, cluster.WithRemoveGrace(time.Minute))
				src.report(tt.first)
				time.Sleep(2 * time.Second)
				must(w, w.net.Transport("a:1").Close())
				time.Sleep(tt.after)
				src.report(tt.then)
				time.Sleep(5 * time.Minute)
				w.wantLogged("", map[string]int{"can't connect": tt.warnings})
			})
		})
	}
}

func TestRule11_ANodeThatReachesNobodyWarnsUnlessItsAnswerIsOlder(t *testing.T) {
	for self, warnings := range map[cluster.Node]int{"me:1": 1, "other:1": 0} {
		t.Run(string(self), func(t *testing.T) {
			inWorld(t, nil, func(w *world) {
				w.startOne().report(cluster.Answer{Nodes: nodes(self, "a:1"), Complete: true, Asked: time.Now()})
				time.Sleep(5 * time.Second)
				w.wantLogged("after 5 seconds", map[string]int{"node=a:1 topology=test error=": warnings})
			})
		})
	}
}

func TestRule11_EachOutageOfANodeIsLoggedOnce(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		w.startOne().report(list("a:1"))
		time.Sleep(time.Minute)
		w.wantLogged("the first outage", map[string]int{warning: 1})

		a := w.join("a:1")
		time.Sleep(time.Minute)
		w.wantLinked("it has started", "a:1")

		a.Crash()
		time.Sleep(time.Minute)
		w.wantLogged("the second outage", map[string]int{warning: 2})
	})
}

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

func TestRule11_ARepairedRecordLogsNoWarning(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		broken := cluster.Answer{Nodes: nodes("a:1"), Skipped: []error{errSource}, Complete: true}
		w.startOne().report(broken, list("a:1"))
		w.wantLogged("after the repair", map[string]int{warning: 1})
	})
}

func TestRule11_RecordsInAnotherOrderAreNoNews(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		src := w.startOne()
		for range 10 {
			src.report(cluster.Answer{Nodes: nodes("a:1"), Skipped: []error{errSource, errPanic}})
			src.report(cluster.Answer{Nodes: nodes("a:1"), Skipped: []error{errPanic, errSource}})
		}
		w.wantLogged("after 20 answers", map[string]int{warning: 1})
	})
}

func TestRule11_ManyDeadAddressesDoNotFillTheLog(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		all := nodes("me:1")
		for i := range 600 {
			all = append(all, cluster.Node(fmt.Sprintf("down%d:1", i)))
		}
		w.startOne().report(list(all...))
		time.Sleep(5 * time.Second)
		w.wantLogged("after five dials of each", map[string]int{warning: 11})
	})
}
