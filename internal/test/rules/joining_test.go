package rules_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func wantJoinedAfter(t *testing.T, sup *cluster.Supervisor, least, most time.Duration) {
	t.Helper()
	began := time.Now()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	err := sup.WaitJoined(ctx)
	if took := time.Since(began); err != nil || took < least || took > most {
		t.Errorf("WaitJoined returns %v after %s, want nil after %s to %s", err, took, least, most)
	}
}

func polls(a cluster.Answer) cluster.Strategy {
	return cluster.Poller{Interval: time.Minute, Lookup: func(context.Context, cluster.Discovery) cluster.Answer { return a }}
}

func TestWaitJoined(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name     string
		strategy cluster.Strategy
		after    time.Duration
	}{
		{"the first node", hosts{"me:1", "down:1"}, 0},
		{"a dead host", hosts{"hangs:1"}, 5 * time.Second},
		{"a dead host that a peer names", hosts{"a:1"}, 5 * time.Second},
		{"a dead host that is kept", polls(cluster.Answer{Nodes: nodes("a:1"), Keep: nodes("hangs:1")}), 0},
		{"a failing source", polls(failure()), 0},
		{"a silent source", &source{}, 45 * time.Second},
		{"a source with nothing to say", runFunc(func(context.Context, cluster.Discovery) error { return nil }), 0},
		{"an empty answer", polls(list("me:1")), 10 * time.Second},
		{"an empty partial answer", polls(hint()), 10 * time.Second},
	} {
		runInWorld(t, tt.name, nodes("a:1", "hangs:1"), func(w *world) {
			w.link("a:1", "hangs:1")
			w.net.Hang("hangs:1")
			w.start(nil)
			wantJoinedAfter(w.T, w.sup, 0, 0)
			must(w, w.sup.Apply([]cluster.Topology{{Name: "test", Strategy: tt.strategy}}))
			wantJoinedAfter(w.T, w.sup, tt.after, tt.after)

			w.apply(cluster.Topology{Name: "test", Strategy: newSource()})
			wantJoinedAfter(w.T, w.sup, 0, 0)
		})
	}
}

func TestWaitJoinedThroughASeed(t *testing.T) {
	withMeshes(t, 3, func(m *meshes) {
		m.net.Delay(10 * time.Millisecond)
		m.list("10.0.0", 1)
		sup, src := m.add(mesh.Config{})
		src.report(list("10.0.0.1:4370"))
		wantJoinedAfter(m.T, sup, 0, time.Second)
		if got := sup.Nodes(); len(got) != 3 {
			m.Errorf("joined with %v, want all three", got)
		}
	})
}

// A neverReported transport waits forever for the first report of a:1.
type neverReported struct{ *fakeAgreement }

func (*neverReported) Pending() []transport.Node { return nodes("a:1") }

func TestWaitJoinedWithAPeerThatNeverReports(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		o := &neverReported{&fakeAgreement{Transport: w.me, agree: transport.Agreement{Differ: nodes("a:1"), Diverged: true}}}
		w.startOne(cluster.WithTransport(o)).report(list("a:1"))
		wantJoinedAfter(w.T, w.sup, 5*time.Second, 5*time.Second)
		w.wantMissing("joined", "a:1 doesn't see the same nodes yet")
		if st := w.sup.Status(); st.Agreed || !st.Diverged {
			w.Errorf("status: %+v", st)
		}

		o.set(transport.Agreement{Agreed: true})
		w.wantExplained("a:1", "all other peers see it")
	})
}

// TestWaitingDoesNotTrustAnOldStep uses a transport that signals changes only when told to.
func TestWaitingDoesNotTrustAnOldStep(t *testing.T) {
	t.Parallel()
	for name, change := range map[string]func(*world){
		"a new link":      func(w *world) { w.link("b:1", "me:1") },
		"a lost link":     func(w *world) { w.net.Break("a:1", "me:1") },
		"a replaced link": func(w *world) { w.net.Break("a:1", "me:1"); w.link("b:1", "me:1") },
		"a new report":    func(w *world) { w.link("b:1", "a:1") },
	} {
		runInWorld(t, name, nodes("a:1", "b:1"), func(w *world) {
			w.startOne(cluster.WithTransport(&fakeAgreement{Transport: w.me, agree: transport.Agreement{Agreed: true}})).report(list("a:1"))
			change(w)
			w.wantMissing(name, "the links have just changed")
		})
	}
}

func TestRememberedAndMissingNodesDontHoldUpWaiting(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		src := w.startOne()
		w.link("a:1", "me:1")
		time.Sleep(time.Second)
		w.net.Hang("a:1")
		w.net.Hang("b:1")
		w.net.Break("a:1", "me:1")
		src.report(list("b:1"), list())
		wantJoinedAfter(w.T, w.sup, 0, 0)
		must(w, w.converged(time.Millisecond))
	})
}

func TestWaitConvergedNamesOnlyAFewNodes(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		w.startOne().report(list("a:1", "a:2", "a:3", "a:4", "a:5", "a:6", "a:7", "a:8", "a:9"), hint())
		wantLines(w.T, w.converged(time.Second), []string{"a:8; and 1 more"})
	})
}

func TestBeingAloneIsReported(t *testing.T) {
	t.Parallel()
	for cause, answer := range map[string]cluster.Answer{
		"/etc/hosts":          list("web:1"),
		"CLUSTER_ADVERTISE":   list("me:1"),
		"load balancer":       hint("10.0.0.9:1", "web:1"),
		"its own port":        list("a@me:1", "b@me:1"),
		"lists no other node": list(),
	} {
		runInWorld(t, cause, nodes("a:1"), func(w *world) {
			w.net.Name("web:1", "me:1")
			w.net.Name("10.0.0.9:1", "me:1")
			src := w.startOne()
			src.report(answer, failure())
			time.Sleep(time.Minute)
			src.report(answer)
			time.Sleep(15*time.Second - 1)
			w.wantLogged("at first", map[string]int{"is alone": 0})

			time.Sleep(time.Nanosecond)
			synctest.Wait()
			if got := w.sup.Status().Topologies[0].Alone; !strings.Contains(got, cause) {
				w.Errorf("the status says %q", got)
			}
			time.Sleep(5 * time.Minute)
			w.wantLogged("later", map[string]int{"is alone": 1, cause: 1})

			w.link("a:1", "me:1")
			synctest.Wait()
			if got := w.sup.Status().Topologies[0].Alone; got != "" {
				w.Errorf("with a link, the status says %q", got)
			}
		})
	}
}

func TestNothingIsLinkedOnAMeshThatWasClosed(t *testing.T) {
	withMeshes(t, 3, func(m *meshes) {
		m.list("10.0.0", 2)
		sup := m.sups[0]
		sup.Stop()
		must(m, sup.Wait())
		if st := sup.Status(); len(sup.Nodes())+len(st.Links) > 0 || st.Topologies[0].Nodes[0].Linked || st.Reported[0].Linked {
			m.Errorf("Nodes returns %v, and Status %+v", sup.Nodes(), st)
		}
	})
}
