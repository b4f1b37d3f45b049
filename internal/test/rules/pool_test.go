package rules_test

import (
	"context"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport/funcs"
)

// These tests use realistic versions of the three functions: shared, asynchronous and imperfect.

func (w *world) wantPool(f *functions, want ...cluster.Node) {
	w.Helper()
	synctest.Wait()
	if got := f.nodes(); !slices.Equal(got, want) {
		w.Errorf("the pool has %v, want %v", got, want)
	}
}

func (w *world) transportOf(f *functions) cluster.Transport {
	top := f.topology("", nil)
	tr, err := funcs.New(funcs.Config{Connect: top.Connect, Disconnect: top.Disconnect, ListNodes: top.ListNodes})
	must(w, err)
	return tr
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
		w.apply(f.topology("x", hosts{}), f.topology("renamed", hosts{"a:1"}))
		time.Sleep(2 * time.Minute)
		if n := disconnects.Load(); n > 0 {
			w.Errorf("a wanted node was disconnected %d times", n)
		}

		w.apply(f.topology("x", hosts{}), f.topology("renamed", hosts{}), f.topology("bystander", hosts{}))
		time.Sleep(time.Minute)
		w.wantPool(f)
	})
}

func TestRule06_SeparateTransportsAreIndependent(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		own, shorthand, x, y := &functions{}, &functions{}, newSource(), newSource()
		tr := w.transportOf(own)
		w.start([]cluster.Topology{
			{Name: "x", Strategy: x, Transport: tr}, {Name: "shares", Strategy: hosts{"c:1"}, Transport: tr}, shorthand.topology("y", y),
		})
		y.report(list("a:1", "b:1"))
		x.report(list("a:1", "b:1", "c:1"), gone("a:1", "c:1"))
		y.report(gone("b:1"))
		w.wantPool(own, "b:1", "c:1")
		w.wantPool(shorthand, "a:1")
		if links := w.sup.Status().Links; links[0].Node != "a:1" {
			w.Errorf("the links aren't sorted: %v", links)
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
		w.start([]cluster.Topology{top})
		src.report(list("a:1"))
		time.Sleep(time.Minute)
		w.wantLogged("never listed", map[string]int{"node connected": 0, "ListNodes doesn't list a:1": 1})

		src.report(gone("a:1"))
		time.Sleep(time.Minute)
		must(w, f.set("", "a:1", true)) // at last
		time.Sleep(time.Minute)
		w.wantPool(f)
		w.wantLogged("closed gracefully", map[string]int{"node connected": 1, "node disconnected": 1, "can't disconnect": 0})
		if n := disconnects.Load(); n != 1 {
			w.Errorf("%d calls of Disconnect, want 1", n)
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
		w.wantLogged("replaced", map[string]int{"node disconnected": 1})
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
		w.start([]cluster.Topology{top})
		top.Self = "own:1"
		w.apply(top)
		src.report(list("own:1", "a:1"))
		w.wantPool(f, "a:1")
		if self := w.sup.Status().Self; self != "own:1" {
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
		w.start([]cluster.Topology{top})
		src.report(list("old@a:1"))

		slow := f.topology("y", hosts{"new@a:1"})
		slow.Connect = func(_ context.Context, n cluster.Node) error {
			time.Sleep(3 * time.Second) // calls for one address take turns
			return f.set("", n, true)
		}
		w.apply(top, slow)
		time.Sleep(time.Second)
		src.report(gone("old@a:1"))
		time.Sleep(time.Second)
		src.report(list("old@a:1"))
		time.Sleep(time.Minute)
	})
}
