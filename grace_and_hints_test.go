package cluster_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/texts"
)

// The rules about what the answers of a strategy do to nodes.

func TestRule02_MissingIsNotGone(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		src := w.startPlain()
		src.report(list("a:1", "b:1"), list("a:1"))
		time.Sleep(removeGrace - time.Second)
		w.wantLinked("during the grace", "a:1", "b:1")
		src.report(list("a:1", "b:1"), list("a:1"))
		time.Sleep(removeGrace - time.Second)
		w.wantLinked("listed in between", "a:1", "b:1")
		src.report(failure())
		time.Sleep(time.Hour)
		w.wantLinked("while the source fails", "a:1", "b:1")
		src.report(list("a:1"))
		time.Sleep(removeGrace - time.Nanosecond)
		w.wantLinked("a failure restarts the grace", "a:1", "b:1")
		time.Sleep(time.Nanosecond)
		w.wantLinked("after the grace, though the source said nothing more", "a:1")
	})
}

func TestRule02_WithoutAGrace(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		w.net.Name("web:1", "a:1")
		src := w.startPlain(cluster.WithRemoveGrace(0))
		src.report(list("a:1", "b:1"), list("a:1"))
		w.wantLinked("missing nodes are disconnected immediately", "a:1")
		events := w.sup.Events(w.Context())
		for range 3 {
			src.report(list("web:1", "a:1"), list("web:1"), list("a:1"))
		}
		w.wantEvents("a node that is listed by another name stays linked", events, cluster.Event{Kind: cluster.CurrentLinks})
	})
}

func TestRule02_KeptNodesAreLeftAlone(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1", "c:1"), func(w *world) {
		src := w.startPlain()
		src.report(list("a:1", "b:1"), cluster.Answer{Nodes: nodes("a:1"), Unready: nodes("b:1", "c:1"), Complete: true})
		time.Sleep(time.Hour)
		w.wantLinked("neither disconnected nor dialled", "a:1", "b:1")
		w.net.Break("me:1", "b:1")
		time.Sleep(time.Hour)
		w.wantLinked("nor dialled after a loss", "a:1")
	})
}

// A node stays linked when its name starts to lead elsewhere, because no source has dropped it.
func TestRule02_ANameMayLeadToOthers(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		w.net.Name("web:1", "a:1")
		src := w.startOne()
		src.report(list("web:1"))
		w.wantLinked("at first", "a:1")
		w.net.Name("web:1", "b:1")
		time.Sleep(maxBackoff)
		w.wantLinked("the name is dialled again", "a:1", "b:1")
		src.drop()
		w.wantLinked("a drop ends no link", "a:1", "b:1")
	})
}

func TestRule03_APartialAnswerRemovesNoNode(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1", "c:1"), func(w *world) {
		src := w.startPlain()
		src.report(list("a:1"), hint("b:1", "c:1"), hint())
		time.Sleep(10 * hintTTL)
		w.wantLinked("while they are linked", "a:1", "b:1", "c:1")
		w.net.Transport("b:1").Crash()
		time.Sleep(hintTTL - maxBackoff)
		w.join("b:1")
		time.Sleep(maxBackoff)
		w.wantLinked("back in time", "a:1", "b:1", "c:1")
		w.net.Transport("b:1").Crash()
		time.Sleep(hintTTL)
		w.join("b:1")
		time.Sleep(maxBackoff)
		w.wantLinked("back too late", "a:1", "c:1")
		src.report(list("a:1"))
		time.Sleep(removeGrace)
		w.wantLinked("a complete answer replaces the partial ones", "a:1")
	})
}

func TestRule03_AMemberThatPeersReportIsAlwaysDialled(t *testing.T) {
	t.Parallel()
	for name, last := range map[string]cluster.Answer{
		"never listed": {},
		"dropped":      list("a:1"),
		"kept":         {Nodes: nodes("a:1"), Unready: nodes("web@b:1")},
	} {
		runInWorld(t, name, nodes("a:1", "web@b:1"), func(w *world) {
			w.link("a:1", "b:1")
			w.net.Cut("me:1", "b:1")
			src := w.startOne()
			src.report(list("a:1"))
			if last.Nodes != nil {
				src.report(list("a:1", "web@b:1"), last)
			}

			time.Sleep(time.Hour)
			w.net.Heal()
			time.Sleep(2 * time.Second)
			w.wantLinked("a:1 reports it", "a:1", "web@b:1")
		})
	}
}

// TestRule03_TenNodes runs ten supervisors. One common seed is enough for a full mesh. A
// node leaves only once its own source has dropped it, too.
func TestRule03_TenNodes(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		sources := []*source{w.startOne()}
		sups := []*cluster.Supervisor{w.sup}
		all := nodes("me:1")
		for i := range 9 {
			n := cluster.Node(fmt.Sprintf("n%d:1", i))
			other := &world{T: w.T, net: w.net, me: w.join(n), log: &texts.Buffer{}}
			sources, all = append(sources, other.startOne()), append(all, n)
			sups = append(sups, other.sup)
		}
		want := func(when string, links func(i int) int) {
			w.Helper()
			synctest.Wait()
			for i, sup := range sups {
				if n := len(linked(sup)); n != links(i) {
					w.Errorf("%s: %s is linked with %d nodes, want %d", when, all[i], n, links(i))
				}
			}
		}
		for _, src := range sources {
			src.report(list("me:1"))
		}
		want("one seed", func(int) int { return 9 })
		for _, src := range sources {
			src.report(list(all...))
		}
		for _, src := range sources[:9] {
			src.report(list(all[:9]...))
		}
		time.Sleep(removeGrace + time.Hour)
		want("it still lists itself", func(int) int { return 9 })
		sources[9].drop(all[:9]...)
		time.Sleep(time.Hour)
		want("one is no longer listed", func(i int) int {
			if i == 9 {
				return 0
			}
			return 8
		})
	})
}

func TestReadyNodeHasNoBackoff(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.net.Cut("me:1", "a:1")
		src := w.startOne()
		src.report(list("a:1"))
		time.Sleep(time.Minute)
		src.report(cluster.Answer{Unready: nodes("a:1"), Complete: true})
		w.net.Heal()
		src.report(list("a:1"))
		w.wantLinked("ready again, after a long backoff", "a:1")
	})
}

func TestRule02_AMissingNodeIsDroppedEvenIfTheStrategyFinishes(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		src := w.startPlain()
		src.report(list("a:1", "b:1"), list("a:1"))
		src.end <- nil
		time.Sleep(removeGrace + time.Second)
		w.wantLinked("after the grace", "a:1")
	})
}

func TestRule03_AHintThatExpiresBansNobody(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.startOne().report(hint("a:1"), hint())
		time.Sleep(time.Minute)
		w.net.Cut("me:1", "a:1")
		time.Sleep(hintTTL + time.Minute)

		w.net.Heal()
		w.link("a:1", "me:1")
		time.Sleep(time.Minute)
		w.wantLinked("it has dialled this node", "a:1")
	})
}
