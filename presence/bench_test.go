//go:build unix

package presence_test

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/test/testutil"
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
