// Placement runs idle singletons or tasks on a cluster in virtual time, and prints their costs as JSON.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"log/slog"
	"os"
	"runtime"
	"runtime/metrics"
	"runtime/pprof"
	"slices"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/layers/tasks"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/transport/mesh"
)

const (
	step   = 10 * time.Second  // the time between the steps of a rollout
	settle = 135 * time.Second // outlasts two rounds of Rebalance
)

var (
	nodes   = flag.Int("nodes", 5, "the size of the cluster")
	count   = flag.Int("count", 1000, "the number of singletons or tasks")
	kind    = flag.String("kind", "singletons", "singletons or tasks")
	rollout = flag.String("rollout", "", "surge, in-place, or nothing for no rollout")
	profile = flag.String("cpuprofile", "", "the file for a profile")

	// kinds has the functions that offer the work on a node.
	kinds = map[string]func(*testing.T, *cluster.Supervisor){"singletons": offerSingletons, "tasks": offerTasks}

	starts, running atomic.Int64
)

func main() {
	test := testing.InternalTest{Name: "Placement", F: func(t *testing.T) {
		if *profile != "" {
			file, _ := os.Create(*profile)
			pprof.StartCPUProfile(file)
			defer pprof.StopCPUProfile()
		}
		synctest.Test(t, measure)
	}}
	testing.Main(func(_, _ string) (bool, error) { return true, nil }, []testing.InternalTest{test}, nil, nil)
}

func work(ctx context.Context) error {
	starts.Add(1)
	running.Add(1)
	defer running.Add(-1)
	<-ctx.Done()
	return nil
}

func offerSingletons(t *testing.T, sup *cluster.Supervisor) {
	for i := range *count {
		go singleton.Run(t.Context(), sup, singleton.Job{Name: fmt.Sprint("job ", i), Rebalance: true, Run: work})
	}
}

func offerTasks(t *testing.T, sup *cluster.Supervisor) {
	list := func(context.Context, []string) (map[string]int, error) {
		all := map[string]int{}
		for i := range *count {
			all[fmt.Sprint("job ", i)] = i
		}
		return all, nil
	}
	run := func(ctx context.Context, _ string, _ int) error { return work(ctx) }
	if err := tasks.Start(t.Context(), sup, tasks.Group[int]{Name: "jobs", List: list, Run: run}); err != nil {
		t.Fatal(err)
	}
}

func measure(t *testing.T) {
	results := map[string]float64{}
	phase := func(name string, f func()) {
		began := cpuTime()
		f()
		results[name+"-cpu-s"] = (cpuTime() - began).Seconds()
		if n := running.Load(); n != int64(*count) {
			t.Fatalf("%d of %d run after the phase %s", n, *count, name)
		}
	}

	d := &deployment{t: t, network: clustertest.NewNetwork(t)}
	empty := liveBytes()
	phase("start", func() {
		for i := range *nodes {
			d.start(i)
		}
		time.Sleep(step)
	})
	phase("first-minute", func() { time.Sleep(time.Minute) }) // in which Rebalance corrects the start
	time.Sleep(settle)
	phase("idle-minute", func() { time.Sleep(time.Minute) })
	results["B/each"] = (liveBytes() - empty) / float64(*count)

	if *rollout != "" {
		starts.Store(0)
		phase("rollout", d.rollOut)
		results["starts/each"] = float64(starts.Load()) / float64(*count)
	}
	json.NewEncoder(os.Stdout).Encode(results)
}

// A deployment lists its running nodes, as a platform does.
type deployment struct {
	t       *testing.T
	network *clustertest.Network
	running []*cluster.Supervisor // the oldest is first
	listed  atomic.Pointer[[]cluster.Node]
}

func (d *deployment) start(host int) {
	lookup := func(context.Context, cluster.Discovery) cluster.Answer {
		return cluster.Answer{Nodes: slices.Clone(*d.listed.Load()), Complete: true}
	}
	source := strategy.Poller{Interval: 5 * time.Second, Lookup: lookup}
	log := slog.New(slog.DiscardHandler)
	config := d.network.Host(fmt.Sprint("10.0.0.", host+1), mesh.Config{Logger: log})
	sup, err := cluster.New([]cluster.Topology{{Name: "bench", Strategy: source}},
		cluster.WithMesh(config), cluster.WithLogger(log))
	if err != nil {
		d.t.Fatal(err)
	}
	d.t.Cleanup(sup.Stop)

	d.running = append(d.running, sup)
	d.list()
	kinds[*kind](d.t, sup)
	if err := sup.Start(); err != nil {
		d.t.Fatal(err)
	}
}

func (d *deployment) stopOldest() {
	d.running[0].Stop()
	d.running = d.running[1:]
	d.list()
}

func (d *deployment) list() {
	var listed []cluster.Node
	for _, sup := range d.running {
		listed = append(listed, sup.Mesh().Self())
	}
	d.listed.Store(&listed)
}

// rollOut replaces each node, and then waits for Rebalance.
func (d *deployment) rollOut() {
	for i := range *nodes {
		if *rollout == "surge" {
			d.start(*nodes + i)
			time.Sleep(step)
			d.stopOldest()
		} else {
			d.stopOldest()
			d.start(i)
			time.Sleep(step)
		}
	}
	time.Sleep(settle)
}

func cpuTime() time.Duration {
	var usage syscall.Rusage
	syscall.Getrusage(syscall.RUSAGE_SELF, &usage)
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// liveBytes collects the garbage, and returns the size of the live heap and the stacks.
func liveBytes() float64 {
	runtime.GC()
	samples := []metrics.Sample{{Name: "/gc/heap/live:bytes"}, {Name: "/memory/classes/heap/stacks:bytes"}}
	metrics.Read(samples)
	return float64(samples[0].Value.Uint64() + samples[1].Value.Uint64())
}
