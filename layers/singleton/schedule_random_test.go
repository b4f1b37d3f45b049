package singleton_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/singleton"
)

func TestScheduleRunsEachDueTimeOnceThroughRandomFaults(t *testing.T) {
	testutil.SkipUnlessLong(t)
	for seed := range uint64(testutil.Repeat(6, 60, 600)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				o := startOrdeal(t, seed)
				for range 5 {
					o.fault()
					o.WaitConverged()
					time.Sleep(150 * time.Second) // outlasts the pause after a crash
				}
				o.check()
			})
		})
	}
}

// An ordeal is a cluster whose job goes through faults, one at a time.
type ordeal struct {
	*clustertest.Cluster

	t            *testing.T
	random       *rand.Rand
	every, delay time.Duration
	nodes        int
	without      map[int]bool // the nodes that aren't candidates
	stored       *database    // nil without Save
	story        []string
	faults       []time.Time // those that can hide a success

	mu     sync.Mutex
	tries  []*try
	killed map[*clustertest.Node]bool
}

type try struct {
	node            *clustertest.Node
	due, start, end time.Time
	succeeded       bool
}

func (a *try) String() string {
	return fmt.Sprintf("\n%s on node %d from %s to %s: %t", a.due.Format(time.TimeOnly), a.node.Index,
		a.start.Format(time.StampMilli), a.end.Format(time.StampMilli), a.succeeded)
}

func startOrdeal(t *testing.T, seed uint64) *ordeal {
	t.Helper()
	r := rand.New(rand.NewPCG(seed, 0))
	o := &ordeal{
		t: t, random: r, every: time.Duration(5+r.IntN(40)) * time.Second, delay: time.Duration(1+r.IntN(20)) * time.Millisecond,
		nodes: 3 + r.IntN(3), without: map[int]bool{}, killed: map[*clustertest.Node]bool{},
	}
	for i := 2; i < o.nodes; i++ {
		o.without[i] = r.IntN(2) == 0
	}
	if r.IntN(4) == 0 {
		o.stored = new(database)
	}
	o.Cluster = clustertest.Start(t, o.nodes, clustertest.Options{Setup: o.setup})
	o.Delay(o.delay)
	time.Sleep(2 * o.every)
	return o
}

func (o *ordeal) setup(ctx context.Context, n *clustertest.Node) {
	if o.without[n.Index] {
		return
	}
	job := singleton.ScheduledJob{Name: "job", Cron: fmt.Sprint("@every ", o.every)}
	job.Run = func(ctx context.Context, due time.Time) error { return o.work(ctx, n, due) }
	if o.stored != nil {
		job.Load, job.Save = o.stored.load, func(ctx context.Context, text string) error {
			err := errors.ErrUnsupported
			o.ifAlive(n, func() { err = o.stored.save(ctx, text) })
			return err
		}
	}
	var call sync.WaitGroup
	o.t.Cleanup(call.Wait)
	call.Go(func() { _ = singleton.Schedule(ctx, n.Supervisor, job) })
}

// ifAlive calls f under the lock. In a test, a killed node's goroutines run a little longer.
func (o *ordeal) ifAlive(n *clustertest.Node, f func()) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if !o.killed[n] {
		f()
	}
}

// work takes a quarter of the interval. For some due times, its first attempt fails.
func (o *ordeal) work(ctx context.Context, n *clustertest.Node, due time.Time) error {
	a, fails := &try{node: n, due: due, start: time.Now()}, false
	o.ifAlive(n, func() {
		fails = due.Unix()%47 == 0 && (len(o.tries) == 0 || !o.tries[len(o.tries)-1].due.Equal(due))
		o.tries = append(o.tries, a)
	})
	async.Sleep(ctx, o.every/4)
	err := ctx.Err()
	if fails {
		err = errors.ErrUnsupported
	}
	o.ifAlive(n, func() { a.end, a.succeeded = time.Now(), err == nil })
	return err
}

func (o *ordeal) fault() {
	// Aim at the start or the end of a run.
	aim := time.Now().Truncate(o.every).Add(2*o.every + time.Duration(o.random.IntN(2))*o.every/4)
	time.Sleep(time.Until(aim) + time.Duration(o.random.Int64N(int64(8*o.delay))) - 3*o.delay)

	var all []int
	for _, n := range o.Running() {
		all = append(all, n.Index)
	}
	o.random.Shuffle(len(all), func(i, j int) { all[i], all[j] = all[j], all[i] })
	o.ifAlive(nil, func() { // the latest leader is the most interesting victim
		if i := slices.Index(all, o.tries[len(o.tries)-1].node.Index); i > 0 && o.random.IntN(3) > 0 {
			all[0], all[i] = all[i], all[0]
		}
	})
	kind := []string{"deploy", "surge", "crash", "dead host", "cut", "partition"}[o.random.IntN(6)]
	outage := time.Duration(1+o.random.IntN(17)*o.random.IntN(18)) * time.Second
	o.story = append(o.story, fmt.Sprintln(time.Now().Format(time.StampMilli), kind, all, outage))
	if kind != "deploy" && kind != "surge" {
		o.faults = append(o.faults, time.Now())
	}

	switch kind {
	case "deploy":
		for _, i := range all {
			o.Restart(i)
			o.WaitConverged()
		}
	case "surge":
		for _, i := range all {
			o.without[o.nodes], o.nodes = o.without[i], o.nodes+1
			testutil.Must(o.t, errors.Join(o.Add().WaitReady(o.t.Context()), o.Stop(i)))
		}
	case "crash", "dead host":
		o.kill(o.Node(all[0]))
		map[string]func(int){"crash": o.Crash, "dead host": o.PowerOff}[kind](all[0])
		time.Sleep(outage)
		o.Restart(all[0])
	case "cut":
		o.Cut(all[0], all[1])
		time.Sleep(outage)
		o.Heal()
	default:
		at := 1 + o.random.IntN(len(all)-1)
		o.Partition(all[:at], all[at:])
		time.Sleep(outage)
		o.Heal()
	}
}

func (o *ordeal) kill(n *clustertest.Node) {
	o.ifAlive(n, func() {
		o.killed[n] = true
		if last := o.tries[len(o.tries)-1]; last.node == n && last.end.IsZero() {
			last.end = time.Now()
		}
	})
}

func (o *ordeal) check() {
	o.mu.Lock()
	defer o.mu.Unlock()
	isDone := false
	for i, a := range o.tries[1:] {
		before, problem := o.tries[i], ""
		isDone = isDone || before.succeeded
		wasHit := slices.ContainsFunc(o.faults, func(at time.Time) bool { // its node hadn't reported the success yet
			return !at.Before(before.start.Add(-2*o.delay)) && !at.After(before.end.Add(2*o.delay))
		})
		switch isRepeat := a.due.Equal(before.due); {
		case before.end.IsZero() || a.start.Before(before.end) || a.start.Before(a.due):
			problem = "an attempt is early"
		case isRepeat && before.succeeded && !wasHit:
			problem = "a successful run is repeated"
		case !isRepeat && (!isDone || a.due.Sub(before.due) != o.every):
			problem = "a due time is missed, or out of order"
		case !isRepeat:
			isDone = false
		}
		if problem != "" {
			o.t.Fatalf("%s: %v\nafter these faults:\n%v", problem, o.tries[max(0, i-3):i+2], o.story)
		}
	}
	if last := o.tries[len(o.tries)-1]; time.Since(last.due) > 2*o.every+time.Minute {
		o.t.Errorf("the schedule has stopped at %v\nafter these faults:\n%v", last, o.story)
	}
}
