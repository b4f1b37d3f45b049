package rules_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/signal"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/internal/test/memory"
)

func TestWaitNodesCountsOtherNodes(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		src := w.startOne()
		later := make(chan error)
		go func() { later <- w.sup.WaitNodes(w.Context(), 2) }()
		src.report(list("me:1", "a:1"))
		must(w, w.sup.WaitNodes(w.Context(), 1))
		src.report(list("me:1", "a:1", "b:1"))
		must(w, <-later)
		ctx, cancel := context.WithTimeout(w.Context(), time.Second)
		defer cancel()
		err := w.sup.WaitNodes(ctx, 3)
		if !errors.Is(err, context.DeadlineExceeded) || !strings.Contains(err.Error(), "2 other nodes are linked, want 3 (this node doesn't count)") {
			w.Errorf("in a complete cluster of three: %v", err)
		}
		go func() { later <- w.sup.WaitNodes(w.Context(), 3) }()
		synctest.Wait()
		w.sup.Stop()
		if err := <-later; !errors.Is(err, cluster.ErrStopped) {
			w.Errorf("after the stop: %v", err)
		}
	})
}

// converged calls WaitConverged with a timeout.
func (w *world) converged(within time.Duration) error {
	ctx, cancel := context.WithTimeout(w.Context(), within)
	defer cancel()
	return w.sup.WaitConverged(ctx)
}

// wantMissing checks that the cluster isn't complete, and what the error names.
func (w *world) wantMissing(when string, want ...string) {
	w.Helper()
	err := w.converged(time.Second)
	text := "cluster: not complete: " + strings.Join(want, "; ") + ": context deadline exceeded"
	if !errors.Is(err, context.DeadlineExceeded) || err.Error() != text {
		w.Errorf("%s: got\n%v, want\n%s", when, err, text)
	}
}

func TestWaitConvergedWaitsForAnswers(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		quick, slow := newSource(), newSource()
		w.start([]cluster.Topology{{Name: "quick", Strategy: quick}, {Name: "slow", Strategy: slow}})
		quick.report(hint())
		w.wantMissing("one is silent", `topology "slow" has not answered: it is being asked`)
		slow.report(failure())
		w.wantMissing("it fails", `topology "slow" has not answered: the source can't be asked`)
		w.apply(cluster.Topology{Name: "quick", Strategy: quick}, cluster.Topology{Name: "slow", Strategy: hosts{}})
		if err := w.converged(time.Second); err != nil {
			w.Errorf("all have answered: %v", err)
		}
		w.apply(cluster.Topology{Name: "quick", Strategy: newSource()})
		w.wantMissing("another strategy is silent", `topology "quick" has not answered: it is being asked`)
	})
}

// A listed node that is down keeps WaitConverged waiting.
func TestWaitConvergedWaitsForListedNodes(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		w.net.Name("web:1", "b:1", "me:1")
		w.net.Name("myself:1", "me:1")
		w.net.Hang("hangs:1")
		src := w.startOne()
		src.report(cluster.Answer{Nodes: nodes("a:1", "down:1", "hangs:1", "me:1", "myself:1", "web:1"), Keep: nodes("kept:1"), Complete: true})
		w.wantMissing("two are down", "down:1 is not linked: memory: connection refused: down:1", "hangs:1 is not linked: it is being dialled")
		w.net.Heal()
		w.join("down:1")
		w.join("hangs:1")
		began := time.Now()
		must(w, w.converged(time.Minute))
		w.wantLinked("after "+time.Since(began).String(), "a:1", "b:1", "down:1", "hangs:1")
	})
}

// WaitJoined waits for one dial of each node in a partial answer.
func TestWaitJoinedDialsHints(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		src := w.startOne(cluster.WithTransport(&dialRecorder{Transport: w.me, delay: time.Second}))
		done := make(chan error)
		go func() { done <- w.sup.WaitJoined(w.Context()) }()
		began := time.Now()
		src.report(hint("a:1", "down:1"))
		if err := <-done; err != nil || time.Since(began) != time.Second {
			w.Errorf("%v after %s, want nil after a second", err, time.Since(began))
		}
		w.wantLinked("then", "a:1")
		w.wantMissing("a hint is down", "down:1 is not linked: memory: connection refused: down:1")
		src.report(hint("a:1"))
		must(w, w.converged(time.Second))
		src.report(failure())
		w.wantMissing("the source fails", `topology "test" has not answered: the source can't be asked`)
	})
}

// A fakeAgreement is a transport whose Agreement the test sets.
type fakeAgreement struct {
	*memory.Transport

	changed signal.Tokens
	mu      sync.Mutex
	agree   transport.Agreement
}

func (o *fakeAgreement) Changed(ctx context.Context) <-chan struct{} { return o.changed.Subscribe(ctx) }

func (o *fakeAgreement) Agreement() transport.Agreement {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.agree
}

func (o *fakeAgreement) set(a transport.Agreement) {
	o.mu.Lock()
	o.agree = a
	o.mu.Unlock()
	o.changed.Send()
}

func TestWaitConvergedWaitsForAgreement(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		o := &fakeAgreement{Transport: w.me}
		w.start([]cluster.Topology{{Name: "test", Strategy: hosts{}}}, cluster.WithTransport(o))
		w.wantMissing("not yet", "the nodes have not agreed yet")
		o.set(transport.Agreement{Apart: []transport.Pair{{"a:1", "b:1"}}, Differ: nodes("a:1")})
		w.wantMissing("they disagree", "a:1 and b:1 are not linked with each other")
		if st := w.sup.Status(); fmt.Sprint(st.Apart) != "[a:1 and b:1]" {
			w.Errorf("status: %+v", st)
		}
		done := make(chan error)
		go func() { done <- w.converged(time.Hour) }()
		synctest.Wait()
		o.set(transport.Agreement{Agreed: true})
		began := time.Now()
		if err := <-done; err != nil || time.Since(began) > 0 {
			w.Errorf("%v, %s after they agree", err, time.Since(began))
		}
		o.set(transport.Agreement{})
		go func() { done <- w.converged(time.Hour) }()
		synctest.Wait()
		w.sup.Stop()
		if err := <-done; !errors.Is(err, cluster.ErrStopped) {
			w.Errorf("stopped: %v", err)
		}
	})
}

func TestAStrategyThatEndsAfterAFailureHasNotAnswered(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		src := w.startOne()
		src.report(failure())
		src.end <- nil
		w.wantMissing("Run has returned", `topology "test" has not answered: the source can't be asked`)
	})
}

func TestStatusAgreesOnlyIfAllTransportsDo(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		first, second := &fakeAgreement{Transport: w.me}, &fakeAgreement{Transport: w.join("me:2")}
		w.start([]cluster.Topology{{Name: "test", Strategy: hosts{}, Transport: second}}, cluster.WithTransport(first))

		for _, agreed := range [][2]bool{{false, true}, {true, false}, {true, true}} {
			first.set(transport.Agreement{Agreed: agreed[0]})
			second.set(transport.Agreement{Agreed: agreed[1]})
			if got, want := w.sup.Status().Agreed, agreed[0] && agreed[1]; got != want {
				w.Errorf("the transports say %v, and the status %t", agreed, got)
			}
		}
	})
}

func TestStatusHasDivergedIfAnyTransportHas(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		first, second := &fakeAgreement{Transport: w.me}, &fakeAgreement{Transport: w.join("me:2")}
		w.start([]cluster.Topology{{Name: "test", Strategy: hosts{}, Transport: second}}, cluster.WithTransport(first))

		for _, diverged := range [][2]bool{{false, true}, {true, false}, {false, false}} {
			first.set(transport.Agreement{Diverged: diverged[0]})
			second.set(transport.Agreement{Diverged: diverged[1]})
			if got, want := w.sup.Status().Diverged, diverged[0] || diverged[1]; got != want {
				w.Errorf("the transports say %v, and the status %t", diverged, got)
			}
		}
	})
}

// A lateReport transport has a peer whose first report comes when the test says so.
type lateReport struct {
	*fakeAgreement

	reported atomic.Bool
}

func (l *lateReport) Pending() []transport.Node {
	if l.reported.Load() {
		return nil
	}
	return nodes("a:1")
}

func TestWaitJoinedDialsTheNodesOfAReportThatHasJustCome(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		o := &lateReport{fakeAgreement: &fakeAgreement{Transport: w.me}}
		w.startOne(cluster.WithTransport(o)).report(list("a:1"))

		w.link("b:1", "a:1")
		o.reported.Store(true)
		time.AfterFunc(time.Second, o.changed.Send)
		must(w, w.sup.WaitJoined(w.Context()))
		if links := w.me.Links(); len(links) != 2 {
			w.Errorf("joined with %v, want a:1 and b:1", links)
		}
	})
}

// A slowAgreement transport takes 100 ms to return the agreement that it has read.
type slowAgreement struct{ *fakeAgreement }

func (s slowAgreement) Agreement() transport.Agreement {
	defer time.Sleep(100 * time.Millisecond)
	return s.fakeAgreement.Agreement()
}

func TestWaitConvergedDoesNotTrustAnOldAgreement(t *testing.T) {
	start := func(w *world) slowAgreement {
		o := slowAgreement{&fakeAgreement{Transport: w.me, agree: transport.Agreement{Agreed: true}}}
		w.startOne(cluster.WithTransport(o)).report(list("a:1"))
		time.Sleep(time.Second)
		return o
	}

	t.Parallel()
	runInWorld(t, "a link ends while it is read", nodes("a:1"), func(w *world) {
		start(w)
		time.AfterFunc(50*time.Millisecond, func() { w.net.Break("a:1", "me:1") })
		w.wantMissing("then", "the links have just changed")
	})
	runInWorld(t, "a link comes up while it is read", nodes("a:1", "b:1"), func(w *world) {
		o := start(w)
		time.AfterFunc(50*time.Millisecond, func() {
			w.link("b:1", "me:1")
			o.set(transport.Agreement{})
		})
		w.wantMissing("then", "the nodes have not agreed yet")
	})
}

func TestWaitConvergedNamesAMissingNodeWhileLinksChange(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.net.Hang("hangs:1")
		w.startOne(cluster.WithTransport(&fakeAgreement{Transport: w.me})).report(list("hangs:1"))
		w.link("a:1", "me:1") // the transport doesn't signal it
		w.wantMissing("a new link", "hangs:1 is not linked: it is being dialled")
	})
}

func TestWaitConvergedNamesATopologyThatWasAddedMeanwhile(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		web := cluster.Topology{Name: "web", Strategy: newSource()}
		w.start([]cluster.Topology{web})
		time.AfterFunc(time.Millisecond, func() { _ = w.sup.Apply([]cluster.Topology{web, {Name: "db", Strategy: newSource()}}) })
		w.wantMissing("both are silent", `topology "web" has not answered: it is being asked`, `topology "db" has not answered: it is being asked`)
	})
}
