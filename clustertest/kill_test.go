package clustertest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
)

// A slow call holds up the handoff until the node is killed. The cut is late, so the shutdown gets as far as it can.
func TestCrashDuringAShutdownIsNotALeave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var maps [3]*keyed.Map[int]
		c := Start(t, 3, Options{Setup: func(_ context.Context, n *Node) {
			maps[n.Index] = testutil.MustGet(keyed.New(n.Supervisor, "m", keyed.Options[int]{}))
		}})
		testutil.Must(t, maps[0].Do(t.Context(), "k", func(n *int) error { *n = 1; return nil }))
		go maps[0].View(t.Context(), "k", func(*int) { time.Sleep(3 * time.Second) })
		synctest.Wait()

		n := c.Node(0)
		n.signal()
		time.Sleep(time.Second)
		n.kill(func() { time.Sleep(time.Second); n.host.Crash() })

		time.Sleep(10 * time.Second)
		if _, err := maps[1].View(t.Context(), "k", func(*int) {}); err != nil {
			t.Errorf("the backup hasn't taken over: %v", err)
		}
	})
}
