package cluster_test

import (
	"context"
	"errors"
	"maps"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/internal/test/inside"
)

// functions are the three functions of a topology, which link nodes in a set.
type functions struct {
	before func(op string) error // called first; nil does nothing
	slow   time.Duration         // how long ListNodes takes to return what it has seen

	mu     sync.Mutex
	linked map[cluster.Node]bool
}

func (f *functions) topology(name string, s cluster.Strategy) cluster.Topology {
	return cluster.Topology{
		Name: name, Strategy: s,
		Connect:    func(_ context.Context, n cluster.Node) error { return f.set("Connect", n, true) },
		Disconnect: func(_ context.Context, n cluster.Node) error { return f.set("Disconnect", n, false) },
		ListNodes: func(context.Context) ([]cluster.Node, error) {
			if f.before != nil {
				if err := f.before("ListNodes"); err != nil {
					return nil, err
				}
			}
			seen := f.nodes()
			time.Sleep(f.slow)
			return seen, nil
		},
	}
}

func (f *functions) set(op string, n cluster.Node, linked bool) error {
	if f.before != nil {
		if err := f.before(op); err != nil {
			return err
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.linked == nil {
		f.linked = map[cluster.Node]bool{}
	}
	delete(f.linked, n)
	if linked {
		f.linked[n] = true
	}
	return nil
}

func (f *functions) nodes() []cluster.Node {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Sorted(maps.Keys(f.linked))
}

func TestFunctionsAreATransport(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		x, y := &functions{}, &functions{}
		src := newSource()
		top := x.topology("x", src)
		top.Self = "ME:1"
		w.start([]cluster.Topology{top, y.topology("y", hosts{"a:1"})}, inside.WithTransport(nil))
		src.report(list("a:1", "b:1", "me:1"))
		if got := linked(w.sup); !slices.Equal(x.nodes(), nodes("a:1", "b:1")) || !slices.Equal(got, x.nodes()) {
			w.Errorf("linked with %v, and the status has %v; want a:1 and b:1", x.nodes(), got)
		}
		src.drop("b:1")
		if len(x.nodes()) != 2 {
			w.Errorf("linked with %v, though y, which may have the same functions, lists a:1", x.nodes())
		}
		w.set(y.topology("y", hosts{"c:1"}))
		time.Sleep(removeGrace + 2*time.Second)
		if !slices.Equal(x.nodes(), nodes("b:1")) || !slices.Equal(y.nodes(), nodes("c:1")) {
			w.Errorf("linked with %v and %v, want b:1 and c:1", x.nodes(), y.nodes())
		}
		must(w, x.set("", "b:1", false)) // the link is lost silently
		time.Sleep(5 * time.Second)
		synctest.Wait()
		if !slices.Equal(x.nodes(), nodes("b:1")) {
			w.Errorf("linked with %v, want b:1 relinked after the next list", x.nodes())
		}
	})
}

// ListNodes may return after a Connect or Disconnect that it didn't see.
func TestAnOldListChangesNothing(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		f := &functions{slow: time.Second}
		src := newSource()
		w.start([]cluster.Topology{f.topology("test", src)}, inside.WithTransport(nil), cluster.WithRemoveGrace(0))
		events := w.sup.Events(w.Context())
		time.Sleep(100 * time.Millisecond)
		src.report(list("a:1")) // while the first list is under way
		time.Sleep(time.Minute)
		w.wantEvents("linked once", events, cluster.Event{Kind: cluster.CurrentLinks}, cluster.Event{Kind: cluster.NodeConnected, Node: "a:1", Topology: "test", Pool: true})
		time.Sleep(4500 * time.Millisecond) // while another list is under way
		src.report(list())
		time.Sleep(time.Minute)
		if got := linked(w.sup); len(got) > 0 {
			w.Errorf("linked with %v after Disconnect", got)
		}
	})
}

func TestAListThatFails(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		var failing atomic.Bool
		f := &functions{before: func(op string) error {
			if op == "ListNodes" && failing.Load() {
				return errors.New("can't list")
			}
			return nil
		}}
		w.start([]cluster.Topology{f.topology("test", hosts{"a:1"})}, inside.WithTransport(nil))
		time.Sleep(time.Minute)
		failing.Store(true)
		time.Sleep(time.Minute)
		if st := hidden.Get(w.sup).Status().Topologies[0]; st.ListError != "can't list" || !st.Nodes[0].Linked {
			w.Errorf("the links stay as they were, and the status says why: %+v", st)
		}
		w.wantLogged("while it fails", map[string]int{warning: 1})
		failing.Store(false)
		time.Sleep(time.Minute)
		if st := hidden.Get(w.sup).Status().Topologies[0]; st.ListError != "" {
			w.Errorf("it works again: %+v", st)
		}
	})
}

// A panic or runtime.Goexit is treated like any other error.
func TestFunctionsThatPanicOrExit(t *testing.T) {
	t.Parallel()
	for name, instead := range map[string]func(){"panic": func() { panic("test panic") }, "Goexit": runtime.Goexit} {
		for _, op := range []string{"Connect", "Disconnect", "ListNodes"} {
			runInWorld(t, op+" "+name, nil, func(w *world) {
				var left atomic.Int32
				left.Store(3)
				f := &functions{before: func(at string) error {
					if at == op && left.Add(-1) >= 0 {
						instead()
					}
					return nil
				}}
				src := newSource()
				w.start([]cluster.Topology{f.topology("test", src)}, inside.WithTransport(nil))
				src.report(list("a:1", "b:1"))
				time.Sleep(time.Minute)
				src.drop("b:1")
				time.Sleep(time.Minute)
				if got := linked(w.sup); !slices.Equal(got, nodes("b:1")) || left.Load() >= 0 {
					w.Errorf("linked with %v, want b:1", got)
				}
			})
		}
	}
}

// If ListNodes reports a node under a different name than Connect got, Connect is
// repeated, but not in a busy loop.
func TestAListWithOtherNames(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		var connects atomic.Int32
		w.start([]cluster.Topology{{
			Name: "names", Strategy: hosts{"db@a:1"},
			Connect:    func(context.Context, cluster.Node) error { connects.Add(1); return nil },
			Disconnect: func(context.Context, cluster.Node) error { return nil },
			ListNodes:  func(context.Context) ([]cluster.Node, error) { return nodes("a:1"), nil },
		}})
		time.Sleep(time.Hour)
		if n, most := int(connects.Load()), int(time.Hour/maxBackoff*4); n > most {
			w.Errorf("%d calls of Connect in an hour, more than %d", n, most)
		}
	})
}

func TestSetTopologyOfOtherFunctions(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		old, latest := &functions{}, &functions{linked: map[cluster.Node]bool{"a:1": true}}
		src := newSource()
		w.start([]cluster.Topology{old.topology("web", src)})
		src.report(list("a:1"))
		w.set(latest.topology("web", src))
		src.drop()
		if len(old.nodes()) != 1 || len(latest.nodes()) != 0 {
			w.Errorf("the old functions list %v and the latest %v; want the latest Disconnect called", old.nodes(), latest.nodes())
		}
	})
}

func TestAListCancelledByStopIsNotAFailure(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		top := (&functions{}).topology("test", hosts{})
		top.ListNodes = func(ctx context.Context) ([]cluster.Node, error) {
			<-ctx.Done()
			return nil, ctx.Err()
		}
		w.start([]cluster.Topology{top})
		synctest.Wait()
		w.sup.Stop()
		w.wantLogged("after the stop", map[string]int{warning: 0})
	})
}

func TestListIntervalIsHowLongALostLinkGoesUnnoticed(t *testing.T) {
	t.Parallel()
	for interval, want := range map[time.Duration]time.Duration{0: 5 * time.Second, time.Second: time.Second, time.Minute: time.Minute} {
		runInWorld(t, interval.String(), nil, func(w *world) {
			f := &functions{}
			top := f.topology("test", hosts{"a:1"})
			top.ListInterval = interval
			w.start([]cluster.Topology{top}, inside.WithTransport(nil))
			synctest.Wait()
			events, began := w.sup.Events(w.Context()), time.Now()
			<-events

			must(w, f.set("", "a:1", false))
			if e := <-events; e.Kind != cluster.NodeDisconnected || e.Time.Sub(began) > want || e.Time.Sub(began) < want*4/5 {
				w.Errorf("got %s after %s, want the end of the link after %s", e.Kind, e.Time.Sub(began), want)
			}
		})
	}
}
