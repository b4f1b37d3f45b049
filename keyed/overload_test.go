package keyed_test

import (
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/keyed"
)

func TestOverloadedKeyServesCallersInTime(t *testing.T) {
	withCounters(t, 1, keyed.Options[int]{}, func(c *counters) {
		call := c.incrementer(0, "k", 10*time.Millisecond)
		stop := offer(3*time.Millisecond, 200*time.Millisecond, call)
		time.Sleep(5 * time.Second)
		if err := call(testutil.Within(c.t, time.Second)); err != nil {
			c.t.Errorf("a patient caller starves: %v", err)
		}
		if served := stop(); served < 450 {
			c.t.Errorf("%d calls were served in time; want about 500", served)
		}
	})
}

// The handover queues for the key like a call, so the newer calls must not overtake it for long.
func TestStopOfAnOverloadedSlowKey(t *testing.T) {
	for _, timeout := range []time.Duration{2 * time.Second, 15 * time.Second} {
		withCounters(t, 2, keyed.Options[int]{}, func(c *counters) {
			defer offer(490*time.Millisecond, timeout, c.incrementer(1, "k", 1500*time.Millisecond))()
			time.Sleep(5 * timeout)
			testutil.Must(c.t, c.Stop(1))
		})
	}
}
