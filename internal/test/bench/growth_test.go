//go:build linux

package bench

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/rpc"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// BenchmarkGrowth runs each operation at a small size, and at ten times that. It reports how long each takes, the CPU
// time and the allocated bytes of all nodes at the large size, and how many times those of the small size they are. That
// should be at most about 12. The nodes run in this process, on a network in memory. Run it with -benchtime 1x.
func BenchmarkGrowth(b *testing.B) {
	for _, op := range []struct {
		name         string
		small, short int // the small size, usually and with -short
		prepare      preparation
	}{
		{"Do", 10_000, 10, prepareDo},
		{"View", 10_000, 10, prepareView},
		{"Each", 10_000, 10, prepareEach},
		{"Tick", 10_000, 10, prepareTick},
		{"handoff", 10_000, 10, prepareHandoff},
		{"adoption", 10_000, 10, prepareAdoption},
		{"CallAll", 3, 1, prepareCallAll},
		{"Schedule", 100, 1, prepareSchedule},
	} {
		size, roundTrips := op.small, []time.Duration{0, 20 * time.Millisecond}
		if testing.Short() {
			size, roundTrips = op.short, roundTrips[:1]
		}
		for _, roundTrip := range roundTrips {
			b.Run(fmt.Sprintf("%s/rtt=%s", op.name, roundTrip), func(b *testing.B) {
				var small, large usage
				for b.Loop() {
					small.add(b, op.prepare, size, roundTrip)
					large.add(b, op.prepare, 10*size, roundTrip)
				}
				b.ReportMetric(0, "ns/op")
				b.ReportMetric(milliseconds(small.elapsed)/float64(b.N), "small-ms")
				b.ReportMetric(milliseconds(large.elapsed)/float64(b.N), "large-ms")
				b.ReportMetric(milliseconds(large.cpu)/float64(b.N), "cpu-ms")
				b.ReportMetric(float64(large.cpu)/float64(small.cpu), "cpu-ratio")
				b.ReportMetric(float64(large.bytes)/1e6/float64(b.N), "allocated-MB")
				b.ReportMetric(float64(large.bytes)/float64(small.bytes), "allocated-ratio")
			})
		}
	}
}

// A preparation starts a cluster, and returns it with the work to measure.
type preparation func(b *testing.B, size int) (c *clustertest.Cluster, work func())

// A usage is what some work has cost this process.
type usage struct {
	elapsed, cpu time.Duration
	bytes        uint64
}

// add prepares some work, and adds its cost.
func (u *usage) add(b *testing.B, prepare preparation, size int, roundTrip time.Duration) {
	b.Helper()
	c, work := prepare(b, size)
	c.Delay(roundTrip / 2)

	var before, after runtime.MemStats
	runtime.GC()
	runtime.ReadMemStats(&before)
	began, cpuBefore := time.Now(), cpuTime()
	work()
	u.elapsed += time.Since(began)
	u.cpu += cpuTime() - cpuBefore
	runtime.ReadMemStats(&after)
	u.bytes += after.TotalAlloc - before.TotalAlloc

	for _, n := range c.Running() { // so that they cost the next measurement nothing
		c.Crash(n.Index)
		_ = c.Stop(n.Index) // only waits
	}
}

func startQuietly(b *testing.B, nodes int, setup func(context.Context, *clustertest.Node)) *clustertest.Cluster {
	b.Helper()
	config := mesh.Config{Logger: slog.New(slog.DiscardHandler)}
	if testing.Short() {
		tuneMesh(&config)
	}
	return clustertest.Start(b, nodes, clustertest.Options{Mesh: config, Setup: setup})
}

// counters are the values of the first of three nodes. Each starts at 1.
type counters struct {
	b       *testing.B
	cluster *clustertest.Cluster
	values  *keyed.Map[int]
	keys    []string
}

func startCounters(b *testing.B, size int, options keyed.Options[int]) *counters {
	b.Helper()
	c := &counters{b: b}
	c.cluster = startQuietly(b, 3, func(_ context.Context, n *clustertest.Node) {
		if values := testutil.MustGet(keyed.New(n.Supervisor, "counters", options)); n.Index == 0 {
			c.values = values
		}
	})
	for i := 0; len(c.keys) < size; i++ {
		if testutil.MustGet(c.cluster.Node(0).Owner(key(i))).Self {
			c.keys = append(c.keys, key(i))
		}
	}
	c.incrementAll()
	return c
}

// callAll calls f for each key, on enough goroutines that long round trips don't take minutes.
func (c *counters) callAll(f func(key string) error) {
	var next atomic.Int64
	var callers sync.WaitGroup
	for range 256 {
		callers.Go(func() {
			for i := next.Add(1); i <= int64(len(c.keys)); i = next.Add(1) {
				if err := f(c.keys[i-1]); err != nil {
					c.b.Error(err)
					return
				}
			}
		})
	}
	callers.Wait()
}

func (c *counters) incrementAll() {
	c.callAll(func(key string) error {
		return c.values.Do(c.b.Context(), key, func(n *int) error { *n++; return nil })
	})
}

// awaitMove waits until the other two nodes have all values, and a backup of each.
func (c *counters) awaitMove() {
	testutil.Await(c.b, timeout, "the other nodes have all values and their backups", func() bool {
		time.Sleep(50 * time.Millisecond) // asking more often would cost more than a small move
		first, second := c.cluster.Node(1).Status().Maps[0], c.cluster.Node(2).Status().Maps[0]
		return first.Held+second.Held == len(c.keys) && first.Backups >= second.Held && second.Backups >= first.Held
	})
}

func prepareDo(b *testing.B, size int) (*clustertest.Cluster, func()) {
	b.Helper()
	c := startCounters(b, size, keyed.Options[int]{})
	return c.cluster, c.incrementAll
}

func prepareView(b *testing.B, size int) (*clustertest.Cluster, func()) {
	b.Helper()
	c := startCounters(b, size, keyed.Options[int]{})
	return c.cluster, func() {
		c.callAll(func(key string) error {
			_, err := c.values.View(b.Context(), key, func(*int) {})
			return err
		})
	}
}

func prepareEach(b *testing.B, size int) (*clustertest.Cluster, func()) {
	b.Helper()
	c := startCounters(b, size, keyed.Options[int]{})
	return c.cluster, func() {
		testutil.Must(b, c.values.Each(b.Context(), func(_ string, n *int) error { *n++; return nil }))
	}
}

// prepareTick lets a timer expire in each value.
func prepareTick(b *testing.B, size int) (*clustertest.Cluster, func()) {
	b.Helper()
	var due atomic.Int64
	done := make(chan struct{})
	c := startCounters(b, size, keyed.Options[int]{Tick: func(_ string, n *int) error {
		if due.Load() == 0 || *n > 1 {
			return keyed.Unchanged
		}
		if *n++; due.Add(-1) == 0 {
			close(done)
		}
		return nil
	}})
	return c.cluster, func() {
		due.Store(int64(size))
		awaitClose(b, done)
		testutil.Must(b, c.values.Do(b.Context(), c.keys[0], func(n *int) error { *n++; return nil })) // waits for the backup
	}
}

func prepareHandoff(b *testing.B, size int) (*clustertest.Cluster, func()) {
	b.Helper()
	c := startCounters(b, size, keyed.Options[int]{})
	return c.cluster, func() {
		testutil.Must(b, c.cluster.Node(0).Drain(b.Context()))
		testutil.Await(b, timeout, "the node has no values", func() bool { return c.cluster.Node(0).Status().Maps[0].Held == 0 })
	}
}

func prepareAdoption(b *testing.B, size int) (*clustertest.Cluster, func()) {
	b.Helper()
	c := startCounters(b, size, keyed.Options[int]{})
	return c.cluster, func() {
		c.cluster.Crash(0)
		c.awaitMove()
	}
}

// prepareCallAll has a size in nodes.
func prepareCallAll(b *testing.B, size int) (*clustertest.Cluster, func()) {
	b.Helper()
	echo := rpc.Method[int, int]{Name: "echo"}
	c := startQuietly(b, size, func(_ context.Context, n *clustertest.Node) {
		testutil.Must(b, echo.Serve(n.Supervisor, func(_ context.Context, i int) (int, error) { return i, nil }))
	})
	return c, func() {
		for i := range 100 {
			if replies, err := echo.CallAll(b.Context(), c.Node(0).Supervisor, i); err != nil || len(replies) != size {
				b.Fatalf("got %d replies and %v; want %d", len(replies), err, size)
			}
		}
	}
}

// prepareSchedule has a size in jobs. The work elects their leaders, and ends when each job has run.
func prepareSchedule(b *testing.B, size int) (*clustertest.Cluster, func()) {
	b.Helper()
	c := startQuietly(b, 3, nil)
	var candidates sync.WaitGroup
	b.Cleanup(candidates.Wait)
	return c, func() {
		var ran atomic.Int64
		done := make(chan struct{})
		for i := range size {
			count := sync.OnceFunc(func() {
				if ran.Add(1) == int64(size) {
					close(done)
				}
			})
			job := singleton.ScheduledJob{Name: key(i), Cron: "@every 2s"}
			job.Run = func(context.Context, time.Time) error { count(); return nil }
			for _, n := range c.Running() {
				candidates.Go(func() { _ = singleton.Schedule(b.Context(), n.Supervisor, job) })
			}
		}
		awaitClose(b, done)
	}
}

func awaitClose(b *testing.B, done <-chan struct{}) {
	b.Helper()
	select {
	case <-done:
	case <-time.After(timeout):
		b.Fatalf("the work hasn't ended within %s", timeout)
	}
}
