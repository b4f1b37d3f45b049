//go:build linux

package bench

import (
	"fmt"
	"log/slog"
	"strconv"
	"strings"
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
// loopback with TLS, so the CPU time and the memory are their sums.
func BenchmarkBackup(b *testing.B) {
	for _, noBackup := range []bool{true, false} {
		for _, callers := range []int{1, 64} {
			name := fmt.Sprintf("NoBackup=%t/callers=%d/", noBackup, callers)
			add := func(n *int) { *n++ }
			b.Run(name+"counter", func(b *testing.B) { callBackedUp(b, noBackup, callers, 30_000, add, add) })
			b.Run(name+"read", func(b *testing.B) { callBackedUp(b, noBackup, callers, 30_000, add, nil) })

			for _, size := range []int{20, 1000, 100_000} {
				create := func(v *note) { v.Text = strings.Repeat("x", size-len(`{"N":1,"Text":""}`)) }
				b.Run(fmt.Sprint(name, size, "B"), func(b *testing.B) {
					callBackedUp(b, noBackup, callers, min(30_000, 30_000_000/size), create, func(v *note) { v.N++ })
				})
			}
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

// callBackedUp lets callers change the values of one of three nodes, or read them if change is nil.
func callBackedUp[V any](b *testing.B, noBackup bool, callers, count int, create, change func(*V)) {
	b.Helper()
	ctx, secret := b.Context(), mesh.NewSecret()
	sup, values := startKeyed[V](b, secret, noBackup)
	second, _ := startKeyed[V](b, secret, noBackup, sup)
	startKeyed[V](b, secret, noBackup, sup, second)
	time.Sleep(200 * time.Millisecond) // for the others' states, and the choice of a buddy

	var keys []string
	for i := 0; len(keys) < count; i++ {
		if key := "page-" + strconv.Itoa(i); testutil.MustGet(sup.Owner(key)).Self {
			keys = append(keys, key)
		}
	}
	inParallel := func(callers, calls int, call func(key string) error) {
		var next atomic.Int64
		var all sync.WaitGroup
		for range callers {
			all.Go(func() {
				for i := next.Add(1); i <= int64(calls); i = next.Add(1) {
					testutil.Must(b, call(keys[i%int64(count)]))
				}
			})
		}
		all.Wait()
	}
	do := func(f func(*V)) func(string) error {
		apply := func(v *V) error { f(v); return nil }
		return func(key string) error { return values.Do(ctx, key, apply) }
	}

	empty := liveBytes()
	inParallel(64, count, do(create))
	size := (liveBytes() - empty) / float64(count)

	call := do(change)
	if change == nil {
		call = func(key string) error {
			_, err := values.View(ctx, key, func(*V) {})
			return err
		}
	}
	began := cpuTime()
	b.ResetTimer()
	inParallel(callers, b.N, call)
	b.StopTimer()
	b.ReportMetric(float64(cpuTime()-began)/1000/float64(b.N), "cpu-µs")
	b.ReportMetric(float64(b.Elapsed())/1000*float64(callers)/float64(b.N), "latency-µs")
	b.ReportMetric(size, "B/value")
}
