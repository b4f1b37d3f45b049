//go:build linux

package bench

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/rpc"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/strategy/static"
)

// BenchmarkSingleton compares the CPU time of CallSingleton and CallOwner, on both ends together. All nodes run in this
// process, are linked with TLS on loopback, and offer all singletons. The two kinds of calls take turns, and use only
// names that lead to another node.
func BenchmarkSingleton(b *testing.B) {
	for _, tt := range []struct{ nodes, singletons, callers int }{{3, 1, 1}, {3, 1, 64}, {30, 1000, 1}, {30, 1000, 64}} {
		b.Run(fmt.Sprintf("%d-nodes-%d-singletons-%d-callers", tt.nodes, tt.singletons, tt.callers), func(b *testing.B) {
			if testing.Short() {
				tt.nodes, tt.singletons = 3, min(tt.singletons, 10)
			}
			buy := rpc.Method[order, item]{Name: "buy"}
			caller, names := startShops(b, buy, tt.nodes, tt.singletons)

			var owner, singleton time.Duration
			for b.Loop() {
				owner += cpuTimeOfCalls(b, tt.callers, func(ctx context.Context, i int) (item, error) {
					return buy.CallOwner(ctx, caller, names[i%len(names)], newOrder(3))
				})
				singleton += cpuTimeOfCalls(b, tt.callers, func(ctx context.Context, i int) (item, error) {
					return buy.CallSingleton(ctx, caller, names[i%len(names)], newOrder(3))
				})
			}

			b.ReportMetric(0, "ns/op")
			b.ReportMetric(float64(owner)/float64(b.N*callsPerTurn), "cpu-ns/CallOwner")
			b.ReportMetric(float64(singleton)/float64(b.N*callsPerTurn), "cpu-ns/CallSingleton")
			b.ReportMetric(float64(singleton)/float64(owner), "ratio")
		})
	}
}

// BenchmarkCallOwner reports the CPU time and the allocations of a call whose function doesn't use rpc.Moved, on both
// ends together. Use it to compare two commits.
func BenchmarkCallOwner(b *testing.B) {
	buy := rpc.Method[order, item]{Name: "buy"}
	caller, names := startShops(b, buy, 3, 1)

	b.ReportAllocs()
	began := cpuTime()
	for b.Loop() {
		ctx, cancel := context.WithTimeout(context.Background(), timeout)
		receipt, err := buy.CallOwner(ctx, caller, names[0], newOrder(3))
		cancel()
		testutil.Must(b, checkReceipt(receipt.Count, 3, err))
	}
	b.ReportMetric(float64(cpuTime()-began)/float64(b.N), "cpu-ns/op")
}

const callsPerTurn = 64 * 100

// startShops returns a node that isn't ready, and so owns no key and runs no singleton, and the singletons' names.
func startShops(b *testing.B, buy rpc.Method[order, item], nodes, singletons int) (*cluster.Supervisor, []string) {
	b.Helper()
	answer := func(ctx context.Context, o order) (item, error) {
		return item{Product: o.Customer, Count: int32(len(o.Items))}, ctx.Err()
	}
	run := func(ctx context.Context) error {
		_, err := buy.ServeSingleton(ctx, answer)
		<-ctx.Done()
		return err
	}

	caller := testutil.MustGet(cluster.Start(nil, onLoopback()))
	b.Cleanup(caller.Stop)
	caller.SetReady(false)
	all := []*cluster.Supervisor{caller}
	seed := cluster.Topology{Name: "bench", Strategy: static.Strategy{Hosts: []string{string(caller.Mesh().Self())}}}
	for range nodes - 1 {
		sup := testutil.MustGet(cluster.Start([]cluster.Topology{seed}, onLoopback()))
		b.Cleanup(sup.Stop)
		testutil.Must(b, buy.Serve(sup, answer))
		all = append(all, sup)
	}
	for _, sup := range all {
		testutil.Must(b, sup.WaitConverged(testutil.Within(b, timeout)))
	}

	var names []string
	for i := range singletons {
		names = append(names, key(i))
		for _, sup := range all {
			go func() { _ = singleton.Run(b.Context(), sup, singleton.Job{Name: key(i), Run: run}) }()
		}
	}
	for _, name := range names {
		testutil.MustGet(buy.CallSingleton(testutil.Within(b, timeout), caller, name, order{}))
	}
	return caller, names
}

func cpuTimeOfCalls(b *testing.B, callers int, call func(context.Context, int) (item, error)) time.Duration {
	b.Helper()
	began := cpuTime()
	var all sync.WaitGroup
	for first := range callers {
		all.Go(func() {
			for i := first; i < callsPerTurn; i += callers {
				ctx, cancel := context.WithTimeout(context.Background(), timeout)
				receipt, err := call(ctx, i)
				cancel()
				if err := checkReceipt(receipt.Count, 3, err); err != nil {
					b.Error(err)
					return
				}
			}
		})
	}
	all.Wait()
	return cpuTime() - began
}
