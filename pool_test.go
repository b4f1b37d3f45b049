package cluster_test

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/funcs"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/internal/test/inside"
)

// These tests use realistic versions of the three functions: shared, asynchronous and imperfect.

func (w *world) wantPool(f *functions, want ...cluster.Node) {
	w.Helper()
	synctest.Wait()
	if got := f.nodes(); !slices.Equal(got, want) {
		w.Errorf("the pool has %v, want %v", got, want)
	}
}

func transportOf(f *functions) contract.Transport {
	top := f.topology("", nil)
	return funcs.New(funcs.Config{Connect: top.Connect, Disconnect: top.Disconnect, ListNodes: top.ListNodes})
}

func TestRule06_TopologiesWithTheSameFunctions(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		var running, disconnects atomic.Int32
		f := &functions{before: func(op string) error {
			if op == "ListNodes" {
				return nil
			}
			if op == "Disconnect" {
				disconnects.Add(1)
			}
			defer running.Add(-1)
			if running.Add(1) > 1 {
				w.Error("calls for one node overlap")
			}
			time.Sleep(time.Millisecond)
			return nil
		}}
		w.start([]cluster.Topology{f.topology("x", hosts{"a:1"}), f.topology("y", hosts{"a:1"})})
		time.Sleep(time.Minute)
		w.set(f.topology("x", hosts{}), f.topology("renamed", hosts{"a:1"}))
		w.remove("y")
		time.Sleep(2 * time.Minute)
		if n := disconnects.Load(); n > 0 {
			w.Errorf("a wanted node was disconnected %d times", n)
		}

		w.set(f.topology("x", hosts{}), f.topology("renamed", hosts{}), f.topology("bystander", hosts{}))
		time.Sleep(time.Minute)
		w.wantPool(f)
	})
}

func TestRule06_TheTransportAndAPoolAreIndependent(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		own, shorthand, x, y := &functions{}, &functions{}, newSource(), newSource()
		tr := transportOf(own)
		w.start([]cluster.Topology{
			{Name: "x", Strategy: x}, {Name: "shares", Strategy: hosts{"c:1"}}, shorthand.topology("y", y),
		}, inside.WithTransport(tr), cluster.WithRemoveGrace(0))
		y.report(list("a:1", "b:1"))
		x.report(list("a:1", "b:1", "c:1"), list("b:1"))
		y.report(list("a:1"))
		w.wantPool(own, "b:1", "c:1")
		w.wantPool(shorthand, "a:1")
		if got := linked(w.sup); !slices.Equal(got, nodes("b:1", "c:1")) {
			w.Errorf("the members' links are %v", got)
		}
	})
}

func TestFunctionsThatReturnEarly(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		var disconnects atomic.Int32
		f, src := &functions{slow: 5 * time.Millisecond}, newSource()
		top := f.topology("test", src)
		top.Connect = func(context.Context, cluster.Node) error { return nil }
		top.Disconnect = func(_ context.Context, n cluster.Node) error {
			disconnects.Add(1)
			time.AfterFunc(2*time.Second, func() { _ = f.set("", n, false) })
			return nil
		}
		w.start([]cluster.Topology{top}, inside.WithTransport(nil))
		src.report(list("a:1"))
		time.Sleep(time.Minute)
		w.wantLogged("never listed", map[string]int{warning: 1, "node=a:1": 1})

		must(w, f.set("", "a:1", true)) // at last
		src.drop()
		time.Sleep(10 * time.Second)
		w.wantPool(f)
		w.wantLogged("closed gracefully", map[string]int{warning: 1, "node=a:1": 3})
		if n := disconnects.Load(); n != 1 {
			w.Errorf("%d calls of Disconnect, want 1", n)
		}
	})
}

// A client that reconnects by itself has to be released, although ListNodes no longer has it.
func TestRule02_DisconnectIsCalledForEveryDroppedNode(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		first, then cluster.Answer
		down, shown bool // Connect fails; ListNodes has the node from the start
		calls       int32
	}{
		"it has died":                  {list("a:1"), list(), false, false, 1},
		"it was never reached":         {list("a:1"), list(), true, false, 1},
		"its hint has expired":         {hint("a:1"), hint(), false, false, 1},
		"only ListNodes has shown it":  {cluster.Answer{Unready: nodes("a:1")}, list(), false, true, 1},
		"it was only kept":             {cluster.Answer{Unready: nodes("a:1")}, list(), false, false, 0},
		"the source hides the unready": {list("a:1"), cluster.Answer{Complete: true, HidesUnready: true}, false, false, 1},
		"the source fails":             {list("a:1"), failure(), false, false, 0},
	} {
		runInWorld(t, name, nil, func(w *world) {
			var dead atomic.Bool
			var calls atomic.Int32
			dead.Store(tt.down)
			f, src := &functions{before: func(op string) error {
				if op == "Disconnect" {
					calls.Add(1)
				}
				if op == "Connect" && dead.Load() {
					return errSource
				}
				return nil
			}}, newSource()
			must(w, f.set("", "a:1", tt.shown))
			w.start([]cluster.Topology{f.topology("test", src)})
			src.report(tt.first)

			dead.Store(true)
			must(w, f.set("", "a:1", false))
			src.report(tt.then)
			time.Sleep(time.Hour)
			if got := calls.Load(); got != tt.calls {
				w.Errorf("%d calls of Disconnect, want %d", got, tt.calls)
			}
		})
	}
}

func TestRule06_ANameIsReleasedWhenTheAddressThatCoveredItIs(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		var released sync.Map
		f, src := &functions{}, newSource()
		top := f.topology("test", src)
		top.Disconnect = func(_ context.Context, n cluster.Node) error {
			released.Store(n, true)
			return f.set("", n, false)
		}
		w.start([]cluster.Topology{top})
		src.report(list("db@a:1"))

		src.drop("a:1")
		must(w, f.set("", "db@a:1", false))
		time.Sleep(time.Minute)
		src.drop()
		time.Sleep(time.Second)
		if _, ok := released.Load(cluster.Node("db@a:1")); !ok {
			w.Error("Disconnect wasn't called for the name")
		}
	})
}

func TestAPoolNextToATransportHasNoMembers(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		w.start([]cluster.Topology{{Name: "web", Strategy: hosts{"me:1"}}, (&functions{}).topology("db", hosts{"db:1", "db:2"})})
		must(w, w.converged(time.Second))
		must(w, w.sup.WaitMembers(w.Context(), 1))

		ctx, cancel := context.WithTimeout(w.Context(), time.Minute)
		defer cancel()
		st := hidden.Get(w.sup).Status()
		if err := w.sup.WaitMembers(ctx, 2); err == nil || len(st.Members) != 1 || len(st.Links) != 0 {
			w.Errorf("WaitMembers(2) returns %v, and the status is %+v", err, st)
		}
		if pool := st.Topologies[1].Nodes; len(pool) != 2 || !pool[0].Linked || !pool[1].Linked {
			w.Errorf("the pool's topology has %+v", pool)
		}
	})
}

func TestANamedNodeIsReplacedAtItsAddress(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		f, src := &functions{}, newSource()
		w.start([]cluster.Topology{f.topology("test", src)})
		src.report(list("old@a:1"), list("new@a:1"))
		time.Sleep(time.Minute)
		w.wantPool(f, "new@a:1")
		w.wantLogged("replaced", map[string]int{"cause=": 1})
	})
}

func TestRule05_OneBadEntryOfListNodes(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		f := &functions{linked: map[cluster.Node]bool{"no port": true}}
		w.start([]cluster.Topology{f.topology("test", hosts{"a:1"})})
		time.Sleep(time.Second)
		must(w, f.set("", "a:1", false))
		time.Sleep(5 * time.Second)
		w.wantPool(f, "a:1", "no port")
	})
}

func TestRule09_ASelfThatIsGivenLater(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		f, src := &functions{}, newSource()
		top := f.topology("test", src)
		w.start([]cluster.Topology{top}, inside.WithTransport(nil))
		top.Self = "own:1"
		w.set(top)
		src.report(list("own:1", "a:1"))
		w.wantPool(f, "a:1")
		if self := hidden.Get(w.sup).Status().Self; self != "own:1" {
			w.Errorf("Self is %q", self)
		}
	})
}

func TestRule06_ANodeIsListedAgainWhileItsDisconnectWaits(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		f, src := &functions{}, newSource()
		top := f.topology("x", src)
		top.Disconnect = func(context.Context, cluster.Node) error {
			w.Error("a wanted node is disconnected")
			return nil
		}
		w.start([]cluster.Topology{top}, cluster.WithRemoveGrace(0))
		src.report(list("old@a:1"))

		slow := f.topology("y", hosts{"new@a:1"})
		slow.Connect = func(_ context.Context, n cluster.Node) error {
			time.Sleep(3 * time.Second) // calls for one address take turns
			return f.set("", n, true)
		}
		w.set(slow)
		time.Sleep(time.Second)
		src.report(list())
		time.Sleep(time.Second)
		src.report(list("old@a:1"))
		time.Sleep(time.Minute)
	})
}
