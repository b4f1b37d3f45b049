//go:build linux

package testnode

import (
	"bytes"
	"context"
	"fmt"
	"runtime"
	"strconv"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/rpc"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/layers/tasks"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// ValuesPerNode is how many values a node creates for Config.Values.
const ValuesPerNode = 30

const (
	jobName = "job"
	// cleanupTime is how long the job takes to return. A successor that didn't wait would overlap.
	cleanupTime = 200 * time.Millisecond
)

// startWork sets up the layers that the config asks for. The supervisor hasn't started yet.
func (n *node) startWork(ctx context.Context) error {
	untilStop := context.WithoutCancel(ctx) // only the node's stop ends the job and the tasks, as with web.Serve
	var values *keyed.Map[int]
	if n.cfg.Values || n.cfg.Counters > 0 {
		values = testutil.MustGet(keyed.New(n.sup, "values", keyed.Options[int]{}))
	}
	for key := range n.cfg.Counters {
		n.work.Go(func() error { n.count(ctx, values, key); return nil })
	}
	for i := range n.cfg.Polls {
		n.work.Go(func() error { n.notePoll(poll().CallSingleton(ctx, n.sup, jobName, i)); return nil })
		n.work.Go(func() error { n.notePoll(poll().CallOwner(ctx, n.sup, fmt.Sprint("player ", i), i)); return nil })
	}
	if n.cfg.Tasks > 0 {
		if err := tasks.Start(untilStop, n.sup, n.group()); err != nil {
			return err
		}
	}

	n.work.Go(func() error {
		if err := n.createValues(ctx, values); err != nil || !n.cfg.Job {
			return err
		}
		job := singleton.Job{Name: jobName, MinMembers: n.cfg.MinMembers, Priority: n.cfg.Priority, Run: n.job}
		return singleton.Run(untilStop, n.sup, job)
	})
	if !n.cfg.Job {
		return nil
	}
	return poll().Serve(n.sup, n.answerPoll)
}

// group returns the tasks. A task's configuration is its index in Report.Copies.
func (n *node) group() tasks.Group[int] {
	all := map[string]int{}
	for i := range n.cfg.Tasks {
		all[strconv.Itoa(i)] = i
	}
	list := func(context.Context, []string) (map[string]int, error) { return all, nil }
	return tasks.Group[int]{Name: "tasks", List: list, Run: n.task, MinMembers: n.cfg.MinMembers}
}

func (n *node) task(ctx context.Context, _ string, index int) error {
	compute(n.cfg.Login)
	defer runtime.KeepAlive(bytes.Repeat([]byte{1}, n.cfg.Memory))
	defer n.beginRun(index, n.cfg.TaskRuns)()
	<-ctx.Done()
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

// beginRun counts a copy of a task until end is called. A run that is listed in Report.Runs is reported immediately.
func (n *node) beginRun(task int, listed bool) (end func()) {
	record, i := n.note, 0
	if listed {
		record = n.update
	}
	record(func(r *Report) {
		r.Copies[task]++
		r.Starts++
		r.MostRunning = max(r.MostRunning, r.Starts-r.Ends)
		if listed {
			i, r.Runs = len(r.Runs), append(r.Runs, Run{Task: task, Began: time.Now()})
		}
	})

	return func() {
		record(func(r *Report) {
			r.Copies[task]--
			r.Ends++
			if listed {
				r.Runs[i].Ended = time.Now()
			}
		})
	}
}

func (n *node) job(ctx context.Context) error {
	defer n.beginRun(n.cfg.Tasks, true)()
	stopPolls, err := poll().ServeSingleton(ctx, n.answerPoll)
	if err != nil {
		return err
	}
	awaitCall := n.callJob(ctx)

	<-ctx.Done()
	stopPolls()
	time.Sleep(cleanupTime)
	awaitCall()
	return nil
}

// callJob starts a call to the run of ctx, which only the singleton's grace can end.
func (n *node) callJob(ctx context.Context) (await func()) {
	if !n.cfg.JobCall {
		return func() {}
	}

	method, began := rpc.Method[int, int]{Name: "wait"}, make(chan struct{})
	stop := testutil.MustGet(method.ServeSingleton(ctx, func(ctx context.Context, _ int) (int, error) {
		close(began)
		<-ctx.Done()
		return 0, ctx.Err()
	}))
	go func() {
		// CallSingleton could choose the other copy after a freeze, so this request goes to this node itself.
		m := n.sup.Mesh()
		_, _ = m.Request(context.Background(), m.Self(), "$singleton/wait", []byte("0"), mesh.WithHeader("$owner-of", jobName))
	}()
	select {
	case <-began:
	case <-ctx.Done():
	}
	return stop
}

func poll() rpc.Method[int, int] { return rpc.Method[int, int]{Name: "poll"} }

func (n *node) answerPoll(ctx context.Context, in int) (int, error) {
	n.update(func(r *Report) { r.Waiting++ })
	defer n.update(func(r *Report) { r.Waiting-- })

	select {
	case <-n.goAhead:
		return in, nil
	case <-rpc.Moved(ctx):
		n.update(func(r *Report) { r.Refused++ })
		return 0, rpc.ErrNotOwner
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

func (n *node) notePoll(_ int, err error) {
	n.update(func(r *Report) {
		if err != nil {
			r.PollErrors = append(r.PollErrors, err.Error())
		} else {
			r.Answered++
		}
	})
}

// createValues waits until all nodes are ready, and creates values for some keys that this node owns.
func (n *node) createValues(ctx context.Context, values *keyed.Map[int]) error {
	if !n.cfg.Values {
		return nil
	}
	for members := range n.sup.WatchMembers(ctx) {
		if members.Filter(isLinkedAndReady).Len() == len(n.cfg.Hosts) {
			break
		}
	}

	for i, created := 0, 0; created < ValuesPerNode; i++ {
		if key := fmt.Sprint(i); testutil.MustGet(n.sup.Owner(key)).Self {
			if err := values.Do(ctx, key, func(v *int) error { *v = 1; return nil }); err != nil {
				return err
			}
			created++
		}
	}
	return nil
}

// count keeps counting up a key whenever this node owns it.
func (n *node) count(ctx context.Context, values *keyed.Map[int], key int) {
	for name := fmt.Sprint("key", key); ctx.Err() == nil; async.Sleep(ctx, 250*time.Millisecond) {
		var count int
		owner, _ := n.sup.Owner(name)
		if owner.Self && values.Do(ctx, name, func(v *int) error { *v++; count = *v; return nil }) == nil {
			n.note(func(r *Report) { r.Counts[key] = append(r.Counts[key], count) })
		}
	}
}
