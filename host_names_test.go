package cluster_test

import (
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/hidden"
)

// The rules also hold for nodes that a strategy lists by a name other than their address.

func TestRule02_AListedHostNameDelaysNoDrop(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		w.net.Name("web:1", "a:1")
		src := w.startPlain()
		src.report(list("web:1"))
		time.Sleep(time.Hour)
		src.report(list("web:1", "b:1"))
		src.drop("web:1")
		w.wantLinked("web:1 doesn't lead to it", "a:1")
	})
}

// Only a dial shows that the listed name leads to the new link, and that dial must not
// wait for the backoff.
func TestWaitConvergedWhenALateNodeDials(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		w.net.Name("db:1", "a:1")
		w.startOne().report(list("db:1"))
		time.Sleep(time.Hour)
		w.join("a:1")
		w.link("a:1", "me:1")
		must(w, w.converged(time.Millisecond))
	})
}

func TestWaitConvergedWaitsForAllNodesOfAName(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.net.Name("web:1", "me:1", "a:1", "b:1")
		w.startOne().report(list("web:1"))
		time.Sleep(time.Hour)
		w.wantMissing("one is down", "web:1")
		w.join("b:1")
		w.link("b:1", "me:1")
		must(w, w.converged(time.Millisecond))
	})
}

func TestStatusDoesNotCallListedNodesReported(t *testing.T) {
	inWorld(t, nodes("a:1", "web@b:1", "c:1"), func(w *world) {
		w.net.Name("db:1", "a:1")
		w.link("a:1", "b:1")
		w.link("a:1", "c:1")
		w.startOne().report(list("db:1", "web@b:1"))
		if got := hidden.Get(w.sup).Status().Reported; len(got) != 1 || got[0].Node != "c:1" {
			w.Errorf("got %+v, want only c:1", got)
		}
	})
}
