//go:build linux

// Package election_test checks that no node gets all the work by accident, in a cold start or after an outage. Virtual
// time can't show the memory of a process, a busy scheduler, or the order in which a thawed process reads its sockets.
package election_test

import (
	"bytes"
	"context"
	"os"
	"runtime"
	"strconv"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/testkit/child"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/layers/tasks"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/program"
)

func TestMain(m *testing.M) {
	program.Main(func(ctx context.Context, cfg config) error {
		return (&node{cfg: cfg, report: report{Copies: make([]uint8, cfg.Tasks+1)}}).run(ctx)
	})
	testutil.Main(m, 4)
}

// A config sets up a node, which offers a leader and some tasks.
type config struct {
	Hosts []string // to link with

	MinMembers int // of the leader and the tasks

	Tasks  int
	Memory int           // how many bytes each task holds
	Login  time.Duration // how much CPU time each task needs before it counts as running
}

// A report is what a node has done so far. The leader counts as one more task.
type report struct {
	Ready        int     // the ready, linked members, including this node
	Copies       []uint8 // how many copies of each task run here; the leader is the last
	Starts, Ends int
	MostRunning  int
	PeakMemory   int // resident, in kB
}

func (r report) running() int { return r.Starts - r.Ends }
func (r report) leads() bool  { return len(r.Copies) > 0 && r.Copies[len(r.Copies)-1] > 0 }

type node struct {
	cfg config

	mu     sync.Mutex
	report report
}

func (n *node) run(ctx context.Context) error {
	sup := testutil.MustGet(cluster.New([]cluster.Topology{{Name: "e2e", Strategy: static.Strategy{Hosts: n.cfg.Hosts}}}))
	untilStop := context.WithoutCancel(ctx)
	if err := tasks.Start(untilStop, sup, n.group()); err != nil {
		return err
	}
	if err := sup.Start(); err != nil {
		return err
	}

	var leader sync.WaitGroup
	defer leader.Wait()
	leader.Go(func() {
		lead := func(ctx context.Context) error { return n.work(ctx, "", n.cfg.Tasks) }
		if err := singleton.Run(untilStop, sup, singleton.Job{Name: "leader", MinMembers: n.cfg.MinMembers, Run: lead}); err != nil {
			panic(err)
		}
	})

	for ; ctx.Err() == nil; async.Sleep(ctx, 250*time.Millisecond) {
		n.sendReport(sup.Members().Filter(func(m transport.Member) bool { return m.Linked && m.State == transport.Ready }).Len())
	}
	return sup.Shutdown(untilStop)
}

// group returns the tasks. A task's configuration is its index in report.Copies.
func (n *node) group() tasks.Group[int] {
	all := map[string]int{}
	for i := range n.cfg.Tasks {
		all[strconv.Itoa(i)] = i
	}
	list := func(context.Context, []string) (map[string]int, error) { return all, nil }
	return tasks.Group[int]{Name: "work", List: list, Run: n.work, MinMembers: n.cfg.MinMembers}
}

// work is the function of each task, and of the leader.
func (n *node) work(ctx context.Context, _ string, index int) error {
	compute(n.cfg.Login)
	defer runtime.KeepAlive(bytes.Repeat([]byte{1}, n.cfg.Memory))

	n.mu.Lock()
	n.report.Copies[index]++
	n.report.Starts++
	n.report.MostRunning = max(n.report.MostRunning, n.report.running())
	n.mu.Unlock()

	<-ctx.Done()

	n.mu.Lock()
	defer n.mu.Unlock()
	n.report.Copies[index]--
	n.report.Ends++
	return nil
}

// compute returns once this process has used d more of CPU time.
func compute(d time.Duration) {
	used := func() time.Duration {
		var usage syscall.Rusage
		_ = syscall.Getrusage(syscall.RUSAGE_SELF, &usage) // fails only for invalid arguments
		return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
	}
	for began := used(); used()-began < d; {
	}
}

func (n *node) sendReport(ready int) {
	_, line, _ := bytes.Cut(testutil.MustGet(os.ReadFile("/proc/self/status")), []byte("VmHWM:"))
	peak := testutil.MustGet(strconv.Atoi(string(bytes.Fields(line)[0])))

	n.mu.Lock()
	n.report.Ready, n.report.PeakMemory = ready, peak
	r := n.report
	r.Copies = bytes.Clone(r.Copies)
	n.mu.Unlock()
	child.Report(r)
}
