//go:build linux

// Package partitions_test splits clusters of real processes with nftables. The nodes have no setting but their secret
// and their list of hosts.
package partitions_test

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/testkit/child"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/layers/tasks"
	"github.com/libcluster-go/cluster/strategy/static"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/program"
)

const (
	keys     = 20
	patience = time.Minute
)

func TestMain(m *testing.M) {
	program.Main(runNode)
	testutil.Main(m, 8)
}

type config struct {
	Hosts []string
	Tasks map[string]bool
}

// A report is what a node has done so far.
type report struct {
	Ready, InMajority bool
	Peers             int
	Runs              []run
	Counts            [keys][]int // the acknowledged values of each key
}

// A run is one call of the singleton's or a task's function. All hosts share one clock.
type run struct {
	Name         string
	Began, Ended time.Time
}

func (r report) runs(name string) bool {
	return slices.ContainsFunc(r.Runs, func(x run) bool { return x.Name == name && x.Ended.IsZero() })
}

// runNode offers a singleton and tasks, and counts up the keys that the node owns.
func runNode(ctx context.Context, cfg config) error {
	var mu sync.Mutex
	var r report
	update := func(change func()) {
		mu.Lock()
		defer mu.Unlock()
		change()
	}
	work := func(ctx context.Context, name string) {
		var i int
		update(func() { i, r.Runs = len(r.Runs), append(r.Runs, run{Name: name, Began: time.Now()}) })
		<-ctx.Done()
		update(func() { r.Runs[i].Ended = time.Now() })
	}

	sup := testutil.MustGet(cluster.New([]cluster.Topology{{Name: "e2e", Strategy: static.Strategy{Hosts: cfg.Hosts}}}))
	counters := testutil.MustGet(keyed.New(sup, "counters", keyed.Options[int]{}))
	if len(cfg.Tasks) > 0 {
		list := func(context.Context, []string) (map[string]bool, error) { return cfg.Tasks, nil }
		task := func(ctx context.Context, id string, _ bool) error { work(ctx, id); return nil }
		if err := tasks.Start(ctx, sup, tasks.Group[bool]{Name: "tasks", List: list, Run: task}); err != nil {
			return err
		}
	}
	if err := sup.Start(); err != nil {
		return err
	}

	var workers sync.WaitGroup
	job := singleton.Job{Name: "leader", Run: func(ctx context.Context) error { work(ctx, "leader"); return nil }}
	workers.Go(func() { _ = singleton.Run(ctx, sup, job) }) // the job is valid
	for key := range keys {
		workers.Go(func() {
			for name := fmt.Sprint("key", key); ctx.Err() == nil; async.Sleep(ctx, 250*time.Millisecond) {
				var count int
				owner, _ := sup.Owner(name)
				if owner.Self && counters.Do(ctx, name, func(n *int) error { *n++; count = *n; return nil }) == nil {
					update(func() { r.Counts[key] = append(r.Counts[key], count) })
				}
			}
		})
	}

	for ; ctx.Err() == nil; async.Sleep(ctx, 500*time.Millisecond) {
		members, inMajority := sup.Members(), sup.InMajority()
		update(func() {
			r.Ready, r.InMajority, r.Peers = members.Self().State == cluster.Ready, inMajority, members.Len()-1
			child.Report(r)
		})
	}
	err := sup.Shutdown(context.WithoutCancel(ctx))
	workers.Wait()
	update(func() { child.Report(r) })
	return err
}

// TestPartition cuts the leader off with the smaller or equal part of the cluster. Two new nodes then start beside it, and
// it stops, as in a deploy.
func TestPartition(t *testing.T) {
	const longerThanACrash = 40 * time.Second
	tests := []struct {
		nodes  int
		length time.Duration
		full   bool
	}{
		{nodes: 2, length: longerThanACrash, full: true},
		{nodes: 3, length: longerThanACrash},
		{nodes: 4, length: longerThanACrash, full: true},
		{nodes: 5, length: 4*time.Minute + 55*time.Second, full: true},
		{nodes: 20, length: longerThanACrash, full: true},
	}
	for _, tt := range tests {
		t.Run(fmt.Sprint(tt.nodes, " nodes for ", tt.length), func(t *testing.T) {
			if tt.full {
				testutil.SkipUnlessFull(t)
			}
			if tt.nodes < 20 { // the large cluster needs the processors for itself
				t.Parallel()
			}
			partition(t, tt.nodes, tt.length)
		})
	}
}

type node = *program.Func[report]

func partition(t *testing.T, size int, length time.Duration) {
	t.Helper()
	net := hosts.New(t, size+2)
	cfg := config{Hosts: net.Addresses()[:size]}
	if size < 20 {
		cfg.Tasks = map[string]bool{"a": true, "b": true, "c": true, "d": true, "e": true, "f": true}
	}
	var nodes []node
	start := func(count int) {
		for _, host := range net.Hosts[len(nodes):][:count] {
			cmd := host.Self("LIBCLUSTER_SECRET=the-secret-of-these-tests")
			nodes = append(nodes, program.StartFunc[report](t, host.IPv4.String(), cmd, cfg))
		}
	}
	start(size)
	awaitWorking(t, cfg, nodes)

	leader := slices.IndexFunc(nodes, func(n node) bool { return n.Report().runs("leader") })
	cutOff, rest := []int{size, size + 1}, []int{}
	for i := range size {
		if index := (leader + i) % size; i < size/2 {
			cutOff = append(cutOff, index)
		} else {
			rest = append(rest, index)
		}
	}
	heals := time.Now().Add(length)
	net.Isolate(pick(net.Hosts, cutOff)...)
	start(2)
	for _, n := range nodes[size:] {
		n.Await(time.Now().Add(patience), "a ready replacement", func(r report) bool { return r.Ready })
	}

	// Of two halves, the one whose address and port sort first wins.
	winners, losers := rest, cutOff
	lowest := slices.Index(cfg.Hosts, slices.MinFunc(cfg.Hosts, func(a, b string) int { return cmp.Compare(a+":4370", b+":4370") }))
	if size%2 == 0 && slices.Contains(cutOff, lowest) {
		winners, losers = cutOff, rest
	}
	for _, n := range pick(nodes, losers) {
		n.Await(time.Now().Add(patience), "a node outside the majority", func(r report) bool { return !r.InMajority })
	}
	nodes[leader].Stop()
	isStopped := func(n node) bool { return n == nodes[leader] }
	testutil.Eventually(t, patience, func() error { return checkRunning(cfg, slices.DeleteFunc(pick(nodes, winners), isStopped)) })

	time.Sleep(time.Until(heals))
	net.Heal(net.Hosts...)
	awaitWorking(t, cfg, slices.DeleteFunc(slices.Clone(nodes), isStopped))
	checkHistory(t, nodes)
}

func pick[T any](all []T, indexes []int) (some []T) {
	for _, i := range indexes {
		some = append(some, all[i])
	}
	return some
}

// awaitWorking waits until the nodes are one cluster that runs everything, and has counted each key again.
func awaitWorking(t *testing.T, cfg config, nodes []node) {
	t.Helper()
	for _, n := range nodes {
		n.Await(time.Now().Add(patience), "a node in the whole cluster", func(r report) bool {
			return r.Ready && r.InMajority && r.Peers == len(nodes)-1
		})
	}

	before := allCounts(nodes)
	testutil.Eventually(t, patience, func() error {
		for key, counts := range allCounts(nodes) {
			if len(counts) == len(before[key]) {
				return fmt.Errorf("key %d is unavailable", key)
			}
		}
		return checkRunning(cfg, nodes)
	})
}

func checkRunning(cfg config, nodes []node) error {
	for _, name := range append(slices.Collect(maps.Keys(cfg.Tasks)), "leader") {
		if !slices.ContainsFunc(nodes, func(n node) bool { return n.Report().runs(name) }) {
			return fmt.Errorf("no node runs %q", name)
		}
	}
	return nil
}

func allCounts(nodes []node) (all [keys][]int) {
	for _, n := range nodes {
		for key, counts := range n.Report().Counts {
			all[key] = append(all[key], counts...)
		}
	}
	return all
}

// checkHistory checks that nothing ever ran twice, and that no count was given out twice, as it is after a lost write.
func checkHistory(t *testing.T, nodes []node) {
	t.Helper()
	for key, counts := range allCounts(nodes) {
		if slices.Sort(counts); len(slices.Compact(slices.Clone(counts))) < len(counts) {
			t.Errorf("key %d lost a write: it counted %v", key, counts)
		}
	}

	var runs []run
	for _, n := range nodes {
		runs = append(runs, n.Report().Runs...)
	}
	slices.SortFunc(runs, func(a, b run) int { return a.Began.Compare(b.Began) })
	latest := map[string]run{}
	for _, r := range runs {
		if before, ok := latest[r.Name]; ok && (before.Ended.IsZero() || before.Ended.After(r.Began)) {
			t.Errorf("%q ran twice: %+v and %+v", r.Name, before, r)
		}
		latest[r.Name] = r
	}
}
