package presence_test

import (
	"fmt"
	"math/rand/v2"
	"runtime"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/presence"
)

// visit tracks n entries of one user, and then updates and untracks each.
func visit(tb testing.TB, tracker *presence.Tracker[int], n int) {
	tb.Helper()
	entries := make([]*presence.Tracked[int], n)
	for i := range entries {
		entries[i] = testutil.MustGet(tracker.Track("lobby", "guest", i))
	}
	for _, e := range entries {
		testutil.Must(tb, e.Update(0))
	}
	for _, e := range entries {
		e.Untrack()
	}
}

func TestAChangeCostsTheSameForAUserWithManyEntries(t *testing.T) {
	allocated := func(entries int) (bytes uint64) {
		synctest.Test(t, func(t *testing.T) {
			_, online := start(t, 1, 0)
			var before, after runtime.MemStats
			runtime.ReadMemStats(&before)
			visit(t, online[0], entries)
			runtime.ReadMemStats(&after)
			bytes = after.TotalAlloc - before.TotalAlloc
		})
		return bytes
	}
	if small, large := allocated(500), allocated(5000); large > 15*small {
		t.Errorf("500 entries allocate %d bytes, and 5,000 allocate %d; want about ten times as many", small, large)
	}
}

func TestAUserGrowsAndShrinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, online := start(t, 2, 0)
		tracked := map[int]*presence.Tracked[int]{}
		random := rand.New(rand.NewPCG(1, 2))
		check := func() {
			var want []string
			for value := range tracked {
				want = append(want, fmt.Sprint("guest ", ip(value%2), " ", value))
			}
			slices.Sort(want)
			expectAfter(t, time.Second, online[0], want...)
			expectAfter(t, 0, online[1], want...)
		}

		for range 2 {
			for _, value := range random.Perm(30) {
				tracked[value] = testutil.MustGet(online[value%2].Track("lobby", "guest", -1))
				testutil.Must(t, tracked[value].Update(value))
				check()
			}
			for _, value := range random.Perm(30) {
				tracked[value].Untrack()
				delete(tracked, value)
				check()
			}
		}

		for value := range 30 {
			testutil.MustGet(online[value%2].Track("lobby", "guest", value))
			time.Sleep(time.Second)
		}
		testutil.Must(t, c.Stop(1))
		time.Sleep(time.Second)
		left := online[0].Get("lobby", "guest")
		if len(left) != 15 || slices.ContainsFunc(left, func(e presence.Entry[int]) bool { return e.Value%2 == 1 }) {
			t.Errorf("after a node has stopped, the entries are %v; want the 15 even ones", left)
		}
	})
}

func BenchmarkOneUsersEntries(b *testing.B) {
	for _, entries := range []int{100, 1000, 10_000} {
		b.Run(fmt.Sprint(entries), func(b *testing.B) {
			_, online := start(b, 1, 0)
			b.ReportAllocs()
			for b.Loop() {
				visit(b, online[0], entries)
			}
		})
	}
}
