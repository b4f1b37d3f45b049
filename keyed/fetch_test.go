package keyed_test

import (
	"context"
	"fmt"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/keyed"
)

// offer starts a call after each gap until stop is called, which returns how many have succeeded in time.
func offer(gap, timeout time.Duration, call func(context.Context) error) (stop func() int64) {
	var calls sync.WaitGroup
	var served atomic.Int64
	var stopped atomic.Bool
	calls.Go(func() {
		for ; !stopped.Load(); time.Sleep(gap) {
			calls.Go(func() {
				ctx, cancel := context.WithTimeout(context.Background(), timeout)
				defer cancel()
				if call(ctx) == nil && ctx.Err() == nil {
					served.Add(1)
				}
			})
		}
	})
	return func() int64 { stopped.Store(true); calls.Wait(); return served.Load() }
}

// incrementer returns a call that holds its key for a while.
func (c *counters) incrementer(i int, key string, hold time.Duration) func(context.Context) error {
	return func(ctx context.Context) error {
		return c.maps[i].Do(ctx, key, func(n *int) error { time.Sleep(hold); *n++; return nil })
	}
}

func TestValueReachesAnImpatientOwner(t *testing.T) {
	const timeout = 100 * time.Millisecond
	for _, gap := range []time.Duration{timeout / 10, 2 * timeout} {
		for _, rtt := range []time.Duration{timeout - time.Microsecond, 2 * timeout} {
			for _, options := range []keyed.Options[int]{{}, new(database).options(0)} {
				withCounters(t, 2, options, func(c *counters) {
					key := c.keys(0, "")[:1]
					c.incrementTo(1, key, 1, time.Second)
					c.Delay(rtt / 2)
					stop := offer(gap, timeout, func(ctx context.Context) error {
						_, err := read(ctx, c.maps[0], key[0])
						return err
					})
					time.Sleep(2 * time.Second)
					if stop() == 0 {
						c.t.Errorf("gap %s, round trip %s, Save %t: no call was served", gap, rtt, options.Save != nil)
					}
				})
			}
		}
	}
}

// The successor's only caller keeps the key busy, and never waits long enough for a move.
func TestStopBesideAnImpatientCaller(t *testing.T) {
	withCounters(t, 2, keyed.Options[int]{}, func(c *counters) {
		key := c.keys(0, "")[:1]
		c.incrementTo(1, key, 1, time.Second)
		c.Delay(20 * time.Millisecond)
		go func() {
			for c.t.Context().Err() == nil {
				ctx, cancel := context.WithTimeout(c.t.Context(), 50*time.Millisecond+time.Microsecond)
				read(ctx, c.maps[0], key[0])
				<-ctx.Done()
				cancel()
			}
		}()
		testutil.Must(c.t, c.Stop(1))
		c.incrementTo(0, key, 2, time.Second)
	})
}

func TestAbandonedFetchesAreBounded(t *testing.T) {
	withCounters(t, 2, keyed.Options[int]{FailoverDelay: -1}, func(c *counters) {
		var keys []string
		for i := range 50 {
			keys = append(keys, c.keys(1, fmt.Sprint(i))...)
		}
		c.PowerOff(1)
		before := runtime.NumGoroutine()
		for some := range slices.Chunk(keys, 20) {
			c.incrementFails(0, slices.Concat(some, some), time.Millisecond, context.DeadlineExceeded)
		}
		time.Sleep(time.Second)
		if left := runtime.NumGoroutine() - before; left > len(keys)/2 {
			c.t.Errorf("calls for %d keys of a silent host have left %d goroutines", len(keys), left)
		}
	})
}

// If each call waited for an abandoned fetch and then began its own, it would abandon that one too.
func TestAbandonedFetchServesTheNextCall(t *testing.T) {
	for _, options := range []keyed.Options[int]{{}, new(database).options(0)} {
		withCounters(t, 2, options, func(c *counters) {
			call := c.incrementer(0, c.keys(1, "")[0], 0)
			time.Sleep(time.Second)
			c.Delay(400 * time.Millisecond)
			_ = call(testutil.Within(c.t, time.Millisecond))
			testutil.Must(c.t, call(testutil.Within(c.t, 1200*time.Millisecond)))
		})
	}
}
