//go:build linux

// Package leader_test follows a singleton through crashes, outages and rollouts. Each node is a process on a host of
// its own. The host outlives the process, as a pod's network outlives a container that the kubelet restarts.
package leader_test

import (
	"context"
	"fmt"
	"os/signal"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/testkit/child"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/rpc"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/program"
)

func TestMain(m *testing.M) {
	program.Main(func(ctx context.Context, cfg config) error {
		signalled, stop := signal.NotifyContext(context.Background(), goAhead)
		defer stop()
		if len(cfg.Backends) > 0 {
			return runProxy(ctx, signalled, cfg.Backends)
		}
		return (&node{cfg: cfg, released: signalled.Done()}).run(ctx)
	})
	testutil.Main(m, 8)
}

// goAhead makes a node ready, and lets it answer its long polls. It makes a proxy switch to its second backend.
const goAhead = syscall.SIGUSR1

// A config sets up a process.
type config struct {
	Hosts     []string // to link with
	Advertise string
	Unready   bool // until goAhead

	MinMembers, Priority int

	Polls    int      // the node makes this many long polls at the singleton, and as many at owners
	Backends []string // the process is no node, but a proxy for these two addresses
}

// A report is what a node has seen so far.
type report struct {
	Linked, Ready int // members, including this node
	Runs          []run

	Waiting, Refused int      // the long polls that this node has got
	Answered         int      // the long polls that this node has made
	Failed           []string // their errors
}

// A run is one call of the singleton's function. All hosts share one clock.
type run struct{ Began, Ended time.Time }

func (r report) running() bool { return len(r.Runs) > 0 && r.Runs[len(r.Runs)-1].Ended.IsZero() }

type node struct {
	cfg      config
	sup      *cluster.Supervisor
	released <-chan struct{} // closed at goAhead
	changed  async.Signal    // asks for a report

	mu     sync.Mutex
	report report
}

func poll() rpc.Method[int, int] { return rpc.Method[int, int]{Name: "poll"} }

func (n *node) run(ctx context.Context) error {
	topologies := []cluster.Topology{{Name: "e2e", Strategy: static.Strategy{Hosts: n.cfg.Hosts}}}
	n.sup = testutil.MustGet(cluster.New(topologies, cluster.WithMesh(mesh.Config{Advertise: n.cfg.Advertise})))
	n.sup.SetReady(!n.cfg.Unready)
	if err := poll().Serve(n.sup, n.answer); err != nil {
		return err
	}
	if err := n.sup.Start(); err != nil {
		return err
	}

	var work sync.WaitGroup
	work.Go(func() { n.watchMembers(ctx) })
	work.Go(func() {
		// Only the stop of the node ends the singleton, as in a program that uses web.Serve.
		s := singleton.Job{Name: "leader", MinMembers: n.cfg.MinMembers, Priority: n.cfg.Priority, Run: n.lead}
		if err := singleton.Run(context.WithoutCancel(ctx), n.sup, s); err != nil {
			panic(err)
		}
	})
	work.Go(func() {
		select {
		case <-n.released:
			n.sup.SetReady(true)
		case <-ctx.Done():
		}
	})
	for i := range n.cfg.Polls {
		work.Go(func() { n.count(poll().CallSingleton(ctx, n.sup, "leader", i)) })
		work.Go(func() { n.count(poll().CallOwner(ctx, n.sup, fmt.Sprint("player ", i), i)) })
	}

	for ctx.Err() == nil {
		changed := n.changed.Next()
		n.sendReport()
		select {
		case <-changed:
		case <-ctx.Done():
		}
	}

	err := n.sup.Shutdown(context.WithoutCancel(ctx))
	work.Wait()
	n.sendReport()
	return err
}

func (n *node) sendReport() {
	n.mu.Lock()
	defer n.mu.Unlock()
	child.Report(n.report)
}

// update changes the report, and has it sent.
func (n *node) update(change func(*report)) {
	n.mu.Lock()
	defer n.mu.Unlock()
	change(&n.report)
	n.changed.Broadcast()
}

func (n *node) watchMembers(ctx context.Context) {
	for members := range n.sup.WatchMembers(ctx) {
		linked := members.Filter(func(m transport.Member) bool { return m.Linked })
		ready := linked.Filter(func(m transport.Member) bool { return m.State == transport.Ready })
		n.update(func(r *report) { r.Linked, r.Ready = linked.Len(), ready.Len() })
	}
}

// lead is the singleton's function.
func (n *node) lead(ctx context.Context) error {
	n.update(func(r *report) { r.Runs = append(r.Runs, run{Began: time.Now()}) })
	defer n.update(func(r *report) { r.Runs[len(r.Runs)-1].Ended = time.Now() })

	stop, err := poll().ServeSingleton(ctx, n.answer)
	if err != nil {
		return err
	}
	defer stop()
	<-ctx.Done()
	return nil
}

// answer serves a long poll.
func (n *node) answer(ctx context.Context, in int) (int, error) {
	n.update(func(r *report) { r.Waiting++ })
	defer n.update(func(r *report) { r.Waiting-- })

	select {
	case <-n.released:
		return in, nil
	case <-rpc.Moved(ctx):
		n.update(func(r *report) { r.Refused++ })
		return 0, rpc.ErrNotOwner
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

// count notes the result of a long poll that this node has made.
func (n *node) count(_ int, err error) {
	n.update(func(r *report) {
		if err != nil {
			r.Failed = append(r.Failed, err.Error())
		} else {
			r.Answered++
		}
	})
}
