package presence_test

import (
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/test/long"
)

func liveHeap() int {
	var stats runtime.MemStats
	runtime.GC()
	runtime.GC() // the second run empties the pools
	runtime.ReadMemStats(&stats)
	return int(stats.HeapAlloc)
}

func TestNewNodeLearnsALargeRoom(t *testing.T) {
	long.Test(t)
	const entries = 100_000
	synctest.Test(t, func(t *testing.T) {
		c, online := start(t, 2, 0)
		must(0, c.Stop(1))
		c.Delay(25 * time.Millisecond)
		fill(online[0], "user-", entries)

		before, began := liveHeap(), time.Now()
		c.Restart(1)
		for online[1].Count("lobby") < entries {
			if time.Sleep(10 * time.Millisecond); time.Since(began) > 10*time.Second {
				t.Fatalf("the new node has %d entries", online[1].Count("lobby"))
			}
		}

		each := (liveHeap() - before) / entries
		t.Logf("with a round trip of 50 ms, it took %s; a copied entry takes %d bytes", time.Since(began), each)
		if each > 200 {
			t.Error("want at most 200 bytes")
		}
	})
}
