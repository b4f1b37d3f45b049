//go:build unix

package presence_test

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"runtime/metrics"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/presence"
)

func cpuTime(b *testing.B) time.Duration {
	b.Helper()
	var usage syscall.Rusage
	testutil.Must(b, syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano())
}

// BenchmarkChange reports the CPU time of one change of a random user, on two nodes with a watcher each. Half of the
// changes are updates, and in the others the user reconnects. The wall time mostly consists of the pauses between
// requests, so it is left out.
//
//	go test ./presence -run '^$' -bench Change -benchtime 1000x
func BenchmarkChange(b *testing.B) {
	const batch = 200 // changes of different users, so that the peer gets each one
	for _, users := range []int{1000, 100_000} {
		b.Run(fmt.Sprint("users=", users), func(b *testing.B) {
			_, online := start(b, 2, 0)
			entries, order := fill(online[0], "user-", users), rand.Perm(users)
			marker := testutil.MustGet(online[0].Track("lobby", "marker", 0))
			seen := make(chan struct{})
			for _, tracker := range online {
				go func() {
					for changed := range tracker.Watch(b.Context(), "lobby") {
						if changed["marker"] != nil {
							seen <- struct{}{}
						}
					}
				}()
			}
			_, _ = <-seen, <-seen
			runtime.GC()

			began, changes := cpuTime(b), 0
			for b.Loop() {
				for range batch {
					i := order[changes%users]
					if changes++; changes%2 == 0 {
						testutil.Must(b, entries[i].Update(changes))
					} else {
						entries[i].Untrack()
						entries[i] = testutil.MustGet(online[0].Track("lobby", fmt.Sprint("user-", i), changes))
					}
				}
				testutil.Must(b, marker.Update(changes))
				_, _ = <-seen, <-seen
			}
			b.ReportMetric(float64(cpuTime(b)-began)/float64(changes), "cpu-ns/change")
			b.ReportMetric(0, "ns/op")
		})
	}
}

// BenchmarkLargeRoom has 2,000 users of one room on each of two nodes, and 2,000 watchers on the first node. The second
// node stops. The benchmark reports the CPU time until every watcher knows, the peak of the heap, and the longest wait
// of a call in another room. That wait is in CPU time too, so that a busy machine doesn't inflate it.
//
//	go test ./presence -run '^$' -bench LargeRoom -benchtime 5x
func BenchmarkLargeRoom(b *testing.B) {
	const users = 2000
	var total, longestWait time.Duration
	var peak uint64
	heap := []metrics.Sample{{Name: "/memory/classes/heap/objects:bytes"}}

	for b.Loop() {
		c, online := start(b, 2, 0)
		fill(online[0], "here-", users)
		fill(online[1], "there-", users)
		testutil.Await(b, time.Minute, "all users", func() bool { return online[0].Count("lobby") == 2*users })
		informed := watchLobby(b, online[0], users, users)
		runtime.GC()

		began := cpuTime(b)
		go c.Stop(1)
		for ; informed.Load() < users; time.Sleep(time.Millisecond) {
			called := cpuTime(b)
			online[0].Get("another room", "ada")
			longestWait = max(longestWait, cpuTime(b)-called)
			metrics.Read(heap)
			peak = max(peak, heap[0].Value.Uint64())
		}
		total += cpuTime(b) - began
		testutil.Must(b, c.Stop(0))
	}
	b.ReportMetric(total.Seconds()*1000/float64(b.N), "cpu-ms/op")
	b.ReportMetric(longestWait.Seconds()*1000, "wait-cpu-ms")
	b.ReportMetric(float64(peak)/1e6, "peak-MB")
	b.ReportMetric(0, "ns/op")
}

// watchLobby starts n watchers, and counts those that have seen a number of changes after their first list.
func watchLobby(b *testing.B, tracker *presence.Tracker[int], n, changes int) *atomic.Int64 {
	b.Helper()
	var informed atomic.Int64
	for range n {
		started := make(chan struct{})
		go func() {
			seen, first := 0, true
			for changed := range tracker.Watch(b.Context(), "lobby") {
				if first {
					first = false
					close(started)
				} else if seen += len(changed); seen == changes {
					informed.Add(1)
				}
			}
		}()
		<-started
	}
	return &informed
}
