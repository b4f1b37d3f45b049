package keyed_test

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/long"
	"github.com/libcluster-go/cluster/keyed"
)

// TestStorms has bursts of resets and outages of up to 15 seconds, during joins and rollouts. Calls may time out or be
// unavailable, but the others must be linearizable, and nothing may warn of a loss.
func TestStorms(t *testing.T) {
	long.Test(t)
	eachSeed(t, scale(2, 150), func(w *world, seed int) {
		w.storm, w.resets, w.limited = true, true, seed%3 == 0
		w.run(seed, func(r *rand.Rand) {
			ctx, cancel := context.WithCancel(context.Background())
			var reader sync.WaitGroup
			reader.Go(func() { w.readClock(ctx) })

			delay := []time.Duration{time.Millisecond / 2, 5 * time.Millisecond, 20 * time.Millisecond}[r.IntN(3)]
			w.net.Delay(delay)
			for range 3 {
				w.disrupt(r, delay)
			}
			cancel()
			reader.Wait()
		})
	})
}

// disrupt makes one fault, and at most one change of the nodes.
func (w *world) disrupt(r *rand.Rand, delay time.Duration) {
	var changes sync.WaitGroup
	kind, start, own := r.IntN(5), upTo(r, 3*time.Second), rand.New(rand.NewPCG(r.Uint64(), 0))
	if kind == 0 {
		w.start("") // so that the fault may hit a handover, or a node's first value
	}
	var hosts []cluster.Node
	w.with(func() { hosts = slices.Clone(w.listed) })

	changes.Go(func() {
		switch {
		case kind == 0:
			w.stopOne(own)
		case kind == 1, kind == 2:
			time.Sleep(start)
			w.start("")
			w.stopOne(own)
		case kind == 3 && len(hosts) < 5:
			time.Sleep(start)
			w.start("")
		}
	})

	time.Sleep(upTo(r, []time.Duration{10 * delay, time.Second}[r.IntN(2)]))
	anyHost := func() string { return string(hosts[r.IntN(len(hosts))]) }
	switch r.IntN(4) {
	case 0:
		w.note("resets")
		for range 40 {
			w.net.Reset(anyHost(), anyHost())
			time.Sleep(upTo(r, 4*delay))
		}
	case 1:
		w.cutOff(anyHost(), "silent", 9*time.Second+upTo(r, 6*time.Second))
	case 2:
		w.cutOff(anyHost(), "refused", upTo(r, time.Second))
	default:
		w.cutOff(anyHost(), "refused", upTo(r, 15*time.Second))
	}
	changes.Wait()
	time.Sleep(2 * time.Second) // or two outages would add up to a long one
}

func (w *world) stopOne(r *rand.Rand) {
	n := w.take(r)
	w.note("drain", n.ip)
	n.stop()
}

// cutOff takes a host off the network, also for the nodes that start meanwhile.
func (w *world) cutOff(ip, how string, d time.Duration) {
	w.note(how, ip, d)
	for i := range 10 {
		switch other := fmt.Sprint("10.0.0.", i+1); {
		case other == ip:
		case how == "silent":
			w.net.Cut(ip, other)
		default:
			w.net.Block(ip, other, syscall.ECONNREFUSED)
			w.net.Reset(ip, other)
		}
	}
	time.Sleep(d)
	w.net.Heal()
}

const clockMaxAge = 2 * time.Second

// clockOptions make a cache of a row that another program keeps changing: the time. With Save, a split isn't
// linearizable, but MaxAge still holds, and no call is unavailable.
func clockOptions() keyed.Options[time.Time] {
	return keyed.Options[time.Time]{
		MaxAge: clockMaxAge,
		Load:   func(context.Context, string) (time.Time, error) { return time.Now(), nil },
		Save:   func(context.Context, string, *time.Time) error { return nil },
	}
}

func (w *world) readClock(ctx context.Context) {
	for ; ctx.Err() == nil; time.Sleep(rand.N(time.Second)) {
		n, began := w.enter("clock", "owner"), time.Now()
		limited, cancel := context.WithTimeout(ctx, time.Second)
		err := n.clock.Do(limited, "clock", func(loaded *time.Time) error {
			if age := began.Sub(*loaded); age >= clockMaxAge {
				return fmt.Errorf("the value is %s old", age)
			}
			return nil
		})
		if err != nil && limited.Err() == nil {
			w.history.problem("the cache at %s: %v", n.ip, err)
		}
		cancel()
		n.calls.Done()
	}
}
