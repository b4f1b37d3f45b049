package rules_test

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/internal/test/inside"
)

// The rules about user code, stopping and logging.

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

func TestRule08_StopEndsEverythingAndKeepsLinks(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.net.Hang("hangs:1")
		src := w.startPlain()
		events := w.sup.Events(w.Context())
		src.report(list("a:1", "hangs:1"))
		began := time.Now()
		w.sup.Stop()
		w.sup.Stop()
		for range 2 {
			must(w, w.sup.Wait())
		}
		if took := time.Since(began); took > 0 {
			w.Errorf("stopping took %s", took)
		}
		for range events { // ends
		}
		src.drop()
		time.Sleep(time.Hour)
		w.wantLinked("a late answer does nothing", "a:1")
		if err := w.sup.Set(cluster.Topology{Name: "late", Strategy: src}); !errors.Is(err, cluster.ErrStopped) {
			w.Errorf("Set: %v", err)
		}
		if err := w.sup.Remove("test"); !errors.Is(err, cluster.ErrStopped) {
			w.Errorf("Remove: %v", err)
		}
	})
}

func TestRule08_WaitNamesWhatIsStuck(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		release := make(chan struct{})
		f := &functions{before: func(op string) error {
			if op == "Connect" {
				<-release
			}
			return nil
		}}
		stuck := runFunc(func(_ context.Context, d cluster.Discovery) error {
			d.Report(list("a:1"))
			<-release
			return nil
		})
		sup, err := cluster.Start(w.Context(), []cluster.Topology{f.topology("web", stuck)}, inside.WithTransport(w.me))
		must(w, err)
		time.Sleep(time.Second)
		sup.Stop()
		err = sup.Wait()
		for _, want := range []string{`"web"`, "Connect(a:1)"} {
			if err == nil || !strings.Contains(err.Error(), want) {
				w.Errorf("Wait returns %v, want it to name %q", err, want)
			}
		}
		close(release)
	})
}

// A reentrant is a transport and a strategy that calls the supervisor from each of its methods.
type reentrant struct {
	contract.Transport
	*source

	ask func(what string)
}

func (n *reentrant) Self() cluster.Node {
	n.ask("Self")
	return n.Transport.Self()
}

func (n *reentrant) Snapshot() contract.Snapshot {
	n.ask("Snapshot")
	return n.Transport.Snapshot()
}

func (n *reentrant) Validate() error {
	n.ask("Validate")
	return nil
}

func (n *reentrant) Connect(ctx context.Context, to cluster.Node) error {
	n.ask("Connect")
	if err := n.Transport.Connect(ctx, to); err != nil {
		return reentrantError{err, n}
	}
	return nil
}

func (n *reentrant) Disconnect(ctx context.Context, from cluster.Node) error {
	n.ask("Disconnect")
	return n.Transport.Disconnect(ctx, from)
}

func (n *reentrant) Run(ctx context.Context, d cluster.Discovery) error {
	n.ask("Run")
	return n.source.Run(ctx, d)
}

type reentrantError struct {
	error
	reentrant *reentrant
}

func (e reentrantError) Error() string { e.reentrant.ask("Error"); return e.error.Error() }
func (e reentrantError) Is(error) bool { e.reentrant.ask("Is"); return false }

// A reentrantHandler is a log handler that does the same.
type reentrantHandler struct {
	slog.Handler
	reentrant *reentrant
}

func (h reentrantHandler) Enabled(context.Context, slog.Level) bool { return true }
func (h reentrantHandler) WithAttrs([]slog.Attr) slog.Handler       { return h }
func (h reentrantHandler) Handle(context.Context, slog.Record) error {
	h.reentrant.ask("Handle")
	return nil
}

func TestRule10_UserCodeMayCallEverything(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		n := &reentrant{Transport: plain{w.me}, source: newSource()}
		topology := cluster.Topology{Name: "test", Strategy: n}
		var called sync.Map
		var busy atomic.Bool
		var sup atomic.Pointer[cluster.Supervisor]
		n.ask = func(what string) {
			s := sup.Load()
			if s == nil {
				return // Start has not returned
			}
			called.Store(what, true)
			if !busy.CompareAndSwap(false, true) {
				return // the calls below may call this function again
			}
			defer busy.Store(false)
			_, _, _ = hidden.Get(s).Status(), s.Members(), s.Mesh()
			ctx, cancel := context.WithCancel(w.Context())
			cancel()
			s.Events(ctx)
			_, _ = s.WaitReady(ctx), s.WaitMembers(ctx, 99)
			_ = s.WaitConverged(ctx)
			if _, again := called.LoadOrStore("Set from "+what, true); !again { // each Set causes more calls
				_ = s.Set(cluster.Topology{Name: "other", Strategy: hosts{}})
			}
		}
		s, err := cluster.Start(w.Context(), nil, inside.WithTransport(n), cluster.WithLogger(slog.New(reentrantHandler{slog.DiscardHandler, n})))
		must(w, err)
		sup.Store(s)
		w.sup = s
		must(w, s.Set(topology))
		n.report(cluster.Answer{Nodes: nodes("a:1", "b:1", "down:1"), Err: reentrantError{errSource, n}, Skipped: []error{reentrantError{errSource, n}}, Complete: true})
		time.Sleep(time.Minute)
		n.drop("b:1")
		w.net.Break("me:1", "b:1")
		w.wantLinked("it works nevertheless", "b:1")
		s.Stop()
		must(w, s.Wait())
		for _, what := range []string{
			"Self", "Snapshot", "Connect", "Disconnect", "Validate", "Run", "Error", "Is", "Handle",
		} {
			if _, ok := called.Load(what); !ok {
				w.Errorf("%s was not called", what)
			}
		}
	})
}

func TestRule11_TheLogRecordsTransitions(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		src := w.startOne()
		src.report(list("me:1", "a:1"))
		broken := list("me:1", "a:1")
		broken.Skipped = []error{errors.New("record 7 has no port")}
		for range 100 {
			src.report(failure())
			time.Sleep(time.Minute)
		}
		w.join("a:1")
		for range 100 {
			src.report(broken)
			time.Sleep(time.Minute)
		}
		w.wantLogged("after 200 minutes", map[string]int{
			"\n": 7, warning: 3, "node=a:1": 2, errSource.Error(): 1, "failures=100": 1, "record 7 has no port": 1,
		})
	})
}

func TestRule11_ErrorsOfAStoppedStrategyAreIgnored(t *testing.T) {
	t.Parallel()
	for name, stop := range map[string]func(w *world){
		"stopped": func(w *world) { w.sup.Stop() },
		"changed": func(w *world) { w.set(cluster.Topology{Name: "test", Strategy: newSource()}) },
	} {
		runInWorld(t, name, nodes("a:1"), func(w *world) {
			w.start([]cluster.Topology{{Name: "test", Strategy: runFunc(func(ctx context.Context, d cluster.Discovery) error {
				d.Report(list("a:1"))
				<-ctx.Done()
				d.Report(failure())
				d.Report(list())
				return ctx.Err()
			})}}, inside.WithTransport(plain{w.me}), cluster.WithRemoveGrace(0))
			synctest.Wait()
			stop(w)
			time.Sleep(time.Second)
			if st := hidden.Get(w.sup).Status().Topologies[0]; st.LastError != "" {
				w.Errorf("status: %+v", st)
			}
			w.wantLinked("and nothing changes", "a:1")
			w.wantLogged("", map[string]int{warning: 0})
		})
	}
}
