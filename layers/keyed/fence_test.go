package keyed_test

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/keyed/internal/protocol"
)

// The buddy has given up a slow adoption, but its own buddy still has the copies.
func TestAbandonedAdoptionBringsBackNoDeletedKey(t *testing.T) {
	withCounters(t, 3, keyed.Options[int]{}, func(c *counters) {
		keys := c.keys(0, "")
		c.incrementTo(0, keys, 1, time.Second)
		buddy, _ := c.buddy(0)
		hasCopies, resume := stallAfterFirstItems(c, buddy)
		refuse(c.Cluster, 0)
		<-hasCopies
		c.Heal()
		c.WaitConverged()
		time.Sleep(3500 * time.Millisecond) // until the buddy has given up

		c.Crash(buddy)
		time.Sleep(100 * time.Millisecond)
		resume()
		for _, key := range keys {
			remove := func(*int) error { return keyed.Delete }
			testutil.Await(c.t, time.Minute, "the key is deleted", func() bool { return c.maps[0].Do(c.t.Context(), key, remove) == nil })
		}
		time.Sleep(30 * time.Second)
		c.incrementTo(0, keys, 1, time.Second)
	})
}

// stallAfterFirstItems lets a node's next batch with items arrive. No batch of that node is confirmed from then on.
func stallAfterFirstItems(c *counters, i int) (arrived <-chan struct{}, resume func()) {
	var isStalled, hasResumed atomic.Bool
	first, sender := make(chan struct{}), c.Node(i).Members().Self().Instance
	for _, m := range c.maps {
		keyed.InterceptBackups(m, func(_ context.Context, q protocol.Message, answer keyed.Answer) ([]byte, error) {
			isEarlier := !isStalled.Load() && len(q.Items) == 0
			if q.Op != protocol.OpBackup || q.From != sender || isEarlier || hasResumed.Load() {
				return answer()
			}
			if !isStalled.Swap(true) {
				_, _ = answer()
				close(first)
			}
			time.Sleep(100 * time.Millisecond)
			return nil, errors.New("stalled")
		})
	}
	return first, func() { hasResumed.Store(true) }
}
