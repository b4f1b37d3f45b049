package keyed_test

import (
	"context"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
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

func TestOneHangUpReordersNoBurst(t *testing.T) {
	withCounters(t, 1, keyed.Options[int]{}, func(c *counters) {
		call := c.incrementer(0, "k", 100*time.Millisecond)
		for _, timeout := range []time.Duration{time.Second, 90 * time.Millisecond} {
			go func() { _ = call(testutil.Within(c.t, timeout)) }()
			time.Sleep(time.Millisecond)
		}
		time.AfterFunc(time.Millisecond, func() { _ = call(c.t.Context()) })
		testutil.Must(c.t, call(testutil.Within(c.t, 150*time.Millisecond)))
		time.Sleep(time.Second)
	})
}

// Such callers give up just after they have got the key, and never in its queue.
func TestOverloadedKeyWhoseFunctionEndsWithItsCaller(t *testing.T) {
	withCounters(t, 1, keyed.Options[int]{}, func(c *counters) {
		stop := offer(3*time.Millisecond, 200*time.Millisecond, func(ctx context.Context) error {
			return c.maps[0].Do(ctx, "k", func(*int) error { async.Sleep(ctx, 10*time.Millisecond); return nil })
		})
		time.Sleep(5 * time.Second)
		if served := stop(); served < 450 {
			c.t.Errorf("%d calls were served in time; want about 500", served)
		}
	})
}
