//go:build linux

package bench

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/strategy/static"
)

// BenchmarkIdleJobs compares what 1,000 idle scheduled jobs and 1,000 idle singletons cost on 20 nodes. All nodes run in
// this process, are linked with TLS on loopback, and are candidates for everything. The idle period covers the minute
// after which a job's leader looks at the clock. Run it with -benchtime 1x.
func BenchmarkIdleJobs(b *testing.B) {
	nodes, jobs, period := 20, 1000, time.Minute
	if testing.Short() {
		nodes, jobs, period = 3, 10, time.Second
	}
	for b.Loop() {
		plainCPU, plainMemory := idleCost(b, nodes, jobs, period, func(ctx context.Context, sup *cluster.Supervisor, name string) error {
			return singleton.Run(ctx, sup, singleton.Job{Name: name, Run: func(ctx context.Context) error { <-ctx.Done(); return nil }})
		})
		cpu, memory := idleCost(b, nodes, jobs, period, func(ctx context.Context, sup *cluster.Supervisor, name string) error {
			return singleton.Schedule(ctx, sup, singleton.ScheduledJob{
				Name: name, Cron: "@yearly", Run: func(context.Context, time.Time) error { return nil },
			})
		})

		b.ReportMetric(plainCPU, "singletons-cpu-ms/s")
		b.ReportMetric(cpu, "jobs-cpu-ms/s")
		b.ReportMetric(cpu/plainCPU, "cpu-ratio")
		b.ReportMetric(plainMemory, "singletons-MB")
		b.ReportMetric(memory, "jobs-MB")
		b.ReportMetric(memory/plainMemory, "memory-ratio")
	}
	b.ReportMetric(0, "ns/op")
}

// idleCost returns one node's milliseconds of CPU time in each second, and its megabytes of heap and stacks.
func idleCost(
	b *testing.B, nodes, jobs int, period time.Duration, offer func(context.Context, *cluster.Supervisor, string) error,
) (cpu, memory float64) {
	b.Helper()
	inUse := func() float64 {
		for range 4 { // each collection only halves a stack
			runtime.GC()
		}
		var m runtime.MemStats
		runtime.ReadMemStats(&m)
		return float64(m.HeapAlloc+m.StackInuse) / 1e6
	}
	before := inUse()

	var calls sync.WaitGroup
	defer calls.Wait()
	var seed []cluster.Topology
	all := make([]*cluster.Supervisor, nodes)
	for i := range all {
		all[i] = testutil.MustGet(cluster.Start(seed, onLoopback()))
		defer all[i].Stop()
		seed = []cluster.Topology{{Name: "bench", Strategy: static.Strategy{Hosts: []string{string(all[0].Mesh().Self())}}}}
	}
	for _, sup := range all {
		testutil.Must(b, sup.WaitConverged(testutil.Within(b, timeout)))
	}
	for _, sup := range all {
		for i := range jobs {
			calls.Go(func() { _ = offer(b.Context(), sup, key(i)) })
		}
	}

	testutil.Eventually(b, 5*time.Minute, func() error {
		time.Sleep(period / 10)
		for _, sup := range all {
			isUnsettled := func(s status.Singleton) bool { return len(s.RunsOn) != 1 || s.Offers != nodes }
			if s := sup.Status().Singletons; len(s) != jobs || slices.ContainsFunc(s, isUnsettled) {
				return fmt.Errorf("%s doesn't see one leader for each job", sup.Mesh().Self())
			}
		}
		return nil
	})
	time.Sleep(period / 4)

	memory = (inUse() - before) / float64(nodes)
	began := cpuTime()
	time.Sleep(period)
	return milliseconds(cpuTime()-began) / period.Seconds() / float64(nodes), memory
}
