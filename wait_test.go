package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/async/signal"
	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/internal/test/inside"
	"github.com/libcluster-go/cluster/internal/test/memory"
	"github.com/libcluster-go/cluster/transport"
)

func TestWaitMembersCountsReadyMembersAndThisNode(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		w.startOne().report(list("me:1", "a:1", "b:1"))
		want := func(ready int) {
			w.Helper()
			ctx, cancel := context.WithTimeout(w.Context(), time.Second)
			defer cancel()
			must(w, w.sup.WaitMembers(ctx, ready))
			if err := w.sup.WaitMembers(ctx, ready+1); !errors.Is(err, context.DeadlineExceeded) {
				w.Errorf("with %d ready members, waiting for one more returns %v", ready, err)
			}
		}
		want(1)

		later := make(chan error)
		go func() { later <- w.sup.WaitMembers(w.Context(), 2) }()
		must(w, w.net.Transport("a:1").Announce(contract.Announcement{State: transport.Ready}))
		must(w, <-later)
		want(2)
		w.sup.SetReady(false)
		want(1)

		go func() { later <- w.sup.WaitMembers(w.Context(), 3) }()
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
	if !errors.Is(err, context.DeadlineExceeded) {
		w.Fatalf("%s: got %v, want a timeout", when, err)
	}
	if slices.ContainsFunc(want, func(name string) bool { return !strings.Contains(err.Error(), name) }) {
		w.Errorf("%s: got %v, want it to name %q", when, err, want)
	}
}

func TestWaitConvergedWaitsForAnswers(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		quick, slow := newSource(), newSource()
		w.start([]cluster.Topology{{Name: "quick", Strategy: quick}, {Name: "slow", Strategy: slow}})
		quick.report(hint())
		w.wantMissing("one is silent", `"slow"`)
		slow.report(failure())
		w.wantMissing("it fails", `"slow"`, errSource.Error())
		w.set(cluster.Topology{Name: "slow", Strategy: hosts{}})
		if err := w.converged(time.Second); err != nil {
			w.Errorf("all have answered: %v", err)
		}
		w.set(cluster.Topology{Name: "quick", Strategy: newSource()})
		w.wantMissing("another strategy is silent", `"quick"`)
	})
}

// A listed node that is down keeps WaitConverged waiting.
func TestWaitConvergedWaitsForListedNodes(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		w.net.Name("web:1", "b:1", "me:1")
		w.net.Name("myself:1", "me:1")
		w.net.Hang("hangs:1")
		src := w.startOne()
		src.report(cluster.Answer{Nodes: nodes("a:1", "down:1", "hangs:1", "me:1", "myself:1", "web:1"), Unready: nodes("kept:1"), Complete: true})
		w.wantMissing("two are down", "down:1", "hangs:1")
		w.net.Heal()
		w.join("down:1")
		w.join("hangs:1")
		began := time.Now()
		must(w, w.converged(time.Minute))
		w.wantLinked("after "+time.Since(began).String(), "a:1", "b:1", "down:1", "hangs:1")
	})
}

// Joining waits for one dial of each node in a partial answer.
func TestJoiningDialsHints(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		src := w.startOne(inside.WithTransport(&dialRecorder{Transport: w.me, delay: time.Second}))
		done := make(chan error)
		go func() { done <- w.sup.WaitReady(w.Context()) }()
		began := time.Now()
		src.report(hint("a:1", "down:1"))
		if err := <-done; err != nil || time.Since(began) != time.Second {
			w.Errorf("%v after %s, want nil after a second", err, time.Since(began))
		}
		w.wantLinked("then", "a:1")
		w.wantMissing("a hint is down", "down:1")
		src.report(hint("a:1"))
		must(w, w.converged(time.Second))
		src.report(failure())
		w.wantMissing("the source fails", `"test"`, errSource.Error())
	})
}

// A fakeAgreement is a transport whose Agreement the test sets. It reports changes only then.
type fakeAgreement struct {
	*memory.Transport

	pending atomic.Bool // no peer's first report has arrived
	changed signal.Listeners

	mu    sync.Mutex
	agree contract.Agreement
}

func (o *fakeAgreement) Monitor(ctx context.Context, changed func()) {
	defer o.changed.Add(changed)()
	<-ctx.Done()
}

func (o *fakeAgreement) Snapshot() contract.Snapshot {
	s := o.Transport.Snapshot()
	for i := range s.Records {
		s.Records[i].Pending = o.pending.Load()
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	s.Agreement = new(o.agree)
	return s
}

func (o *fakeAgreement) set(a contract.Agreement) {
	o.mu.Lock()
	o.agree = a
	o.mu.Unlock()
	o.changed.Notify()
}

func apartAB() []contract.Pair { return []contract.Pair{{"a:1", "b:1"}} }

func TestWaitConvergedWaitsForAgreement(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		o := &fakeAgreement{Transport: w.me}
		w.start([]cluster.Topology{{Name: "test", Strategy: hosts{}}}, inside.WithTransport(o))
		w.wantMissing("not yet")
		o.set(contract.Agreement{UnlinkedPairs: apartAB})
		w.wantMissing("they disagree", "a:1", "b:1")
		if st := hidden.Get(w.sup).Status(); fmt.Sprint(st.UnlinkedPairs) != "[a:1 and b:1]" {
			w.Errorf("status: %+v", st)
		}
		done := make(chan error)
		go func() { done <- w.converged(time.Hour) }()
		synctest.Wait()
		o.set(contract.Agreement{Agreed: true})
		began := time.Now()
		if err := <-done; err != nil || time.Since(began) > 0 {
			w.Errorf("%v, %s after they agree", err, time.Since(began))
		}
		o.set(contract.Agreement{})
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
		w.wantMissing("Run has returned", `"test"`, errSource.Error())
	})
}

func TestJoiningDialsTheNodesOfAReportThatHasJustCome(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		o := &fakeAgreement{Transport: w.me}
		o.pending.Store(true)
		w.startOne(inside.WithTransport(o)).report(list("a:1"))

		w.link("b:1", "a:1")
		o.pending.Store(false)
		time.AfterFunc(time.Second, o.changed.Notify)
		must(w, w.sup.WaitReady(w.Context()))
		if links := w.me.Links(); len(links) != 2 {
			w.Errorf("joined with %v, want a:1 and b:1", links)
		}
	})
}

func TestWaitConvergedNamesAMissingNodeWhileLinksChange(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.net.Hang("hangs:1")
		w.startOne(inside.WithTransport(&fakeAgreement{Transport: w.me})).report(list("hangs:1"))
		w.link("a:1", "me:1") // the transport doesn't signal it
		w.wantMissing("a new link", "hangs:1")
	})
}

func TestWaitConvergedNamesATopologyThatWasAddedMeanwhile(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		web := cluster.Topology{Name: "web", Strategy: newSource()}
		w.start([]cluster.Topology{web})
		time.AfterFunc(time.Millisecond, func() { _ = w.sup.SetTopology(cluster.Topology{Name: "db", Strategy: newSource()}) })
		w.wantMissing("both are silent", `"web"`, `"db"`)
	})
}
