//go:build linux

package bench

import (
	"fmt"
	"log/slog"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// A note is a value whose JSON has about 20 bytes besides the text.
type note struct {
	N    int
	Text string
}

// BenchmarkBackup measures a local Do and View with backups and without. Three nodes in this process are connected over
// loopback with TLS, so the CPU time and the memory are their sums. The calls cycle through up to 30 MB of values, so
// most of the notes of 1 kB or more are compressed between two changes.
func BenchmarkBackup(b *testing.B) {
	add := func(n *int) { *n++ }
	measureValue(b, "counter", 30_000, add, add)
	measureValue(b, "read", 30_000, add, nil)
	for _, size := range []int{20, 1000, 100_000} {
		text := textOf(size-len(`{"N":1,"Text":""}`), lowercase)
		measureValue(b, fmt.Sprint(size, "B"), min(30_000, 30_000_000/size), func(v *note) { v.Text = text() }, func(v *note) { v.N++ })
	}
}

func measureValue[V any](b *testing.B, name string, count int, create, change func(*V)) {
	b.Helper()
	for _, noBackup := range []bool{true, false} {
		prefix := fmt.Sprintf("%s/NoBackup=%t/", name, noBackup)
		for _, callers := range []int{1, 64} {
			b.Run(fmt.Sprint(prefix, "callers=", callers), func(b *testing.B) { callBackedUp(b, noBackup, callers, count, create, change) })
		}
		if change != nil {
			b.Run(prefix+"memory", func(b *testing.B) {
				size := startTrio[V](b, noBackup, count).fillAndRest(create)
				for b.Loop() { // so that the benchmark runs only once
				}
				b.ReportMetric(0, "ns/op")
				b.ReportMetric(size, "B/value")
			})
		}
	}
}

// BenchmarkRebuild measures what it costs when a node with many values gets its first buddy.
func BenchmarkRebuild(b *testing.B) {
	for _, count := range []int{10_000, 100_000, 1_000_000} {
		if count > 100_000 && testing.Short() {
			continue
		}
		b.Run(fmt.Sprint(count, " values"), func(b *testing.B) {
			var cpu time.Duration
			for b.Loop() {
				secret := mesh.NewSecret()
				first, values := startKeyed[int](b, secret, false)
				for i := range count {
					testutil.Must(b, values.Do(b.Context(), strconv.Itoa(i), func(n *int) error { *n = i; return nil }))
				}

				began := cpuTime()
				second, _ := startKeyed[int](b, secret, false, first)
				for second.Status().Maps[0].Backups < count {
					time.Sleep(5 * time.Millisecond)
				}
				cpu += cpuTime() - began
				second.Stop()
				first.Stop()
			}
			b.ReportMetric(float64(cpu)/1000/float64(b.N*count), "cpu-µs/value")
		})
	}
}

func startKeyed[V any](b *testing.B, secret string, noBackup bool, seeds ...*cluster.Supervisor) (*cluster.Supervisor, *keyed.Map[V]) {
	b.Helper()
	var hosts []string
	for _, seed := range seeds {
		hosts = append(hosts, seed.Mesh().Self().Addr())
	}
	sup := testutil.MustGet(cluster.New([]cluster.Topology{{Name: "bench", Strategy: static.Strategy{Hosts: hosts}}},
		cluster.WithMesh(mesh.Config{Bind: "127.0.0.1:0", Secrets: []string{secret}}),
		cluster.WithLogger(slog.New(slog.DiscardHandler)), cluster.WithBootstrapExpect(1)))
	values := testutil.MustGet(keyed.New(sup, "values", keyed.Options[V]{NoBackup: noBackup}))
	testutil.Must(b, sup.Start())
	b.Cleanup(sup.Stop)
	testutil.Must(b, sup.WaitReady(b.Context()))
	return sup, values
}

// A trio has three nodes, and some keys that the first one owns.
type trio[V any] struct {
	b        *testing.B
	noBackup bool
	values   *keyed.Map[V] // that of the first node
	keys     []string
}

func startTrio[V any](b *testing.B, noBackup bool, count int) *trio[V] {
	b.Helper()
	secret := mesh.NewSecret()
	sup, values := startKeyed[V](b, secret, noBackup)
	second, _ := startKeyed[V](b, secret, noBackup, sup)
	startKeyed[V](b, secret, noBackup, sup, second)
	time.Sleep(200 * time.Millisecond) // for the others' states, and the choice of a buddy

	t := &trio[V]{b: b, noBackup: noBackup, values: values}
	for i := 0; len(t.keys) < count; i++ {
		if key := "page-" + strconv.Itoa(i); testutil.MustGet(sup.Owner(key)).Self {
			t.keys = append(t.keys, key)
		}
	}
	return t
}

// inParallel makes calls for the keys in turn.
func (t *trio[V]) inParallel(callers, calls int, keys []string, call func(key string) error) {
	var next atomic.Int64
	var all sync.WaitGroup
	for range callers {
		all.Go(func() {
			for i := next.Add(1); i <= int64(calls); i = next.Add(1) {
				testutil.Must(t.b, call(keys[i%int64(len(keys))]))
			}
		})
	}
	all.Wait()
}

func (t *trio[V]) do(f func(*V)) func(key string) error {
	ctx, apply := t.b.Context(), func(v *V) error { f(v); return nil }
	return func(key string) error { return t.values.Do(ctx, key, apply) }
}

// rest waits until the backups are compressed, which takes up to 4 seconds.
func (t *trio[V]) rest() {
	if !t.noBackup && !testing.Short() {
		time.Sleep(4500 * time.Millisecond)
	}
}

// fillAndRest creates all values, and returns the memory that each takes at rest.
func (t *trio[V]) fillAndRest(create func(*V)) float64 {
	empty := settledBytes()
	t.inParallel(8, len(t.keys), t.keys, t.do(create))
	t.rest()
	return (settledBytes() - empty) / float64(len(t.keys))
}

// callBackedUp lets callers change the values of one of three nodes, or read them if change is nil.
func callBackedUp[V any](b *testing.B, noBackup bool, callers, count int, create, change func(*V)) {
	b.Helper()
	ctx, t := b.Context(), startTrio[V](b, noBackup, count)
	t.inParallel(64, count, t.keys, t.do(create))

	call := t.do(change)
	if change == nil {
		call = func(key string) error {
			_, err := t.values.View(ctx, key, func(*V) {})
			return err
		}
	}
	began := cpuTime()
	b.ResetTimer()
	t.inParallel(callers, b.N, t.keys, call)
	b.StopTimer()
	b.ReportMetric(float64(cpuTime()-began)/1000/float64(b.N), "cpu-µs")
	b.ReportMetric(float64(b.Elapsed())/1000*float64(callers)/float64(b.N), "latency-µs")
}

// BenchmarkStructs measures ordinary values with backups, on the three nodes of BenchmarkBackup and with one caller. A
// hot change follows another one for the same key. A rested change includes compressing the value again afterward.
func BenchmarkStructs(b *testing.B) {
	b.Run("cart/system=mesh", func(b *testing.B) {
		changeStructs(b, 10_000, listOf(20, newCartLine), func(cart *[]cartLine) { (*cart)[0].Quantity++ })
	})
	b.Run("hall/system=mesh", func(b *testing.B) {
		changeStructs(b, 150, newHall, func(hall *map[string]seat) { (*hall)["0-0"] = seat{IsSold: !(*hall)["0-0"].IsSold} })
	})
}

func changeStructs[V any](b *testing.B, count int, create func() V, change func(*V)) {
	b.Helper()
	if testing.Short() {
		count = 10
	}
	t := startTrio[V](b, false, count)
	size := t.fillAndRest(func(v *V) { *v = create() })

	var rested, hot time.Duration
	for b.Loop() {
		began := cpuTime()
		t.inParallel(1, count, t.keys, t.do(change))
		t.rest()
		rested += cpuTime() - began

		began = cpuTime()
		t.inParallel(1, count, t.keys[:2], t.do(change))
		hot += cpuTime() - began
	}
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(size/1000, "kB/value")
	b.ReportMetric(float64(hot)/1000/float64(b.N*count), "hot-cpu-µs")
	b.ReportMetric(float64(rested)/1000/float64(b.N*count), "rested-cpu-µs")
}

// settledBytes is like liveBytes, without the contents of pools, which survive one collection.
func settledBytes() float64 {
	runtime.GC()
	return liveBytes()
}
