package guides_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/rpc"
	"github.com/libcluster-go/cluster/layers/singleton"
)

// This file follows "Limit the calls to a partner" in docs/singletons.md.

var Quote = rpc.Method[string, int]{Name: "quote"} //nolint:gochecknoglobals // as in the guide

func callPartner(ctx context.Context, partner *partnerAPI) error {
	const callTimeout = 2 * time.Second
	slots, ticks := make(chan struct{}, 10), time.Tick(time.Second/90) // a little below the partner's rate

	select {
	case <-time.After(callTimeout): // the last node's calls may still be running
	case <-ctx.Done():
		return nil
	}

	stop, err := Quote.ServeSingleton(ctx, func(ctx context.Context, product string) (int, error) {
		select {
		case slots <- struct{}{}:
			defer func() { <-slots }()
		case <-rpc.Moved(ctx):
			return 0, rpc.ErrNotOwner // the call follows the singleton to its next node
		case <-ctx.Done():
			return 0, ctx.Err()
		}
		<-ticks

		// If the caller gives up, the partner still works on the call, so the call must keep its slot.
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), callTimeout)
		defer cancel()
		return partner.Quote(ctx, product)
	})
	if err != nil {
		return err
	}
	defer stop()
	<-ctx.Done()
	return nil
}

// A partnerAPI allows 10 calls at once, and 100 a second. It finishes a call even if the caller hangs up.
type partnerAPI struct {
	takes time.Duration

	// A node that clustertest crashes keeps running for a moment. These end its calls, and ignore its further calls.
	reset   async.Signal
	ignores atomic.Bool

	mu       sync.Mutex
	starts   []time.Time
	exceeded error
}

var (
	errOverLimit = errors.New("the partner's limit is exceeded")
	errSlotsLost = errors.New("the nodes no longer use all slots")
)

func (p *partnerAPI) Quote(ctx context.Context, _ string) (int, error) {
	if p.ignores.Load() {
		return 0, errors.New("the caller has crashed")
	}
	p.mu.Lock()
	p.starts = append(p.starts, time.Now())
	for limit, window := range map[int]time.Duration{10: p.takes, 100: time.Second} {
		if n := len(p.starts); n > limit && time.Since(p.starts[n-1-limit]) < window {
			p.exceeded = fmt.Errorf("%w: over %d calls in %s", errOverLimit, limit, window)
		}
	}
	p.mu.Unlock()

	select {
	case <-time.After(p.takes):
	case <-p.reset.Next():
	case <-ctx.Done():
	}
	return 1, ctx.Err()
}

// nextStart returns a time just after the next round of calls has begun.
func (p *partnerAPI) nextStart() time.Time {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.starts[len(p.starts)-1].Add(p.takes + 50*time.Millisecond)
}

// A limiter sets a node up, and returns the function with which that node calls the partner.
type limiter func(ctx context.Context, n *clustertest.Node, partner *partnerAPI) func(context.Context) error

func oneSingletonCalls(ctx context.Context, n *clustertest.Node, partner *partnerAPI) func(context.Context) error {
	sup := n.Supervisor
	run := func(ctx context.Context) error { return callPartner(ctx, partner) }
	go singleton.Run(ctx, sup, singleton.Job{Name: "partner", MinMembers: 3, Run: run}) // 3 of 4 or 5 nodes
	return func(ctx context.Context) error {
		_, err := Quote.CallSingleton(ctx, sup, "partner", "tea")
		return err
	}
}

func aValueCountsTheCalls(_ context.Context, n *clustertest.Node, partner *partnerAPI) func(context.Context) error {
	running := testutil.MustGet(keyed.New(n.Supervisor, "running", keyed.Options[int]{}))
	return func(ctx context.Context) error {
		err := running.Do(ctx, "partner", func(n *int) error {
			if *n == 10 {
				return errors.New("no slot is free")
			}
			*n++
			return nil
		})
		if err != nil {
			return err
		}
		defer running.Do(context.WithoutCancel(ctx), "partner", func(n *int) error { *n--; return nil })
		_, err = partner.Quote(context.WithoutCancel(ctx), "tea")
		return err
	}
}

type partnerTest struct {
	*clustertest.Cluster

	partner *partnerAPI
}

// A partnerFault strikes the node that runs the singleton, or else node 0.
type partnerFault func(c partnerTest, holder int)

// callDuring keeps four nodes calling through a fault. Its error says if they exceed the limit, or stop using it.
func callDuring(t *testing.T, limit limiter, takes time.Duration, fault partnerFault) error {
	t.Helper()
	partner := &partnerAPI{takes: takes}
	var callers sync.WaitGroup
	c := clustertest.Start(t, 4, clustertest.Options{Setup: func(ctx context.Context, n *clustertest.Node) {
		call := limit(ctx, n, partner)
		for range 6 {
			callers.Go(func() {
				time.Sleep(time.Duration(n.Index) * 7 * time.Millisecond) // so that the first two nodes get the slots
				for ctx.Err() == nil {
					ctx, cancel := context.WithTimeout(ctx, 20*time.Second)
					if call(ctx) != nil {
						_ = pause(ctx, 500*time.Millisecond)
					}
					cancel()
				}
			})
		}
	}})
	time.Sleep(5 * time.Second)

	holder := 0
	for _, n := range c.Running() {
		if all := n.Status().Singletons; len(all) > 0 && all[0].RunsOn[0] == n.Mesh().Self() {
			holder = n.Index
		}
	}
	fault(partnerTest{c, partner}, holder)
	time.Sleep(5 * time.Second)
	end := time.Now()
	for _, n := range c.Running() {
		c.Crash(n.Index)
	}
	callers.Wait()
	time.Sleep(takes)

	partner.mu.Lock()
	defer partner.mu.Unlock()
	if n := len(partner.starts); n < 10 || end.Sub(partner.starts[n-10]) > takes+200*time.Millisecond {
		return errors.Join(partner.exceeded, errSlotsLost)
	}
	return partner.exceeded
}

// This is why the guide sends a partner that is slower than callTimeout to slots in the database.
func TestASlowPartnerGetsTooManyCalls(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		testutil.WantError(t, callDuring(t, oneSingletonCalls, 6*time.Second, func(partnerTest, int) {}), errOverLimit)
	})
}

func TestTheCallsToAPartnerStayWithinItsLimit(t *testing.T) {
	const slow, fast = 1900 * time.Millisecond, 10 * time.Millisecond
	partition := func(c partnerTest, holder int) {
		c.Partition([]int{holder}, []int{(holder + 1) % 4, (holder + 2) % 4, (holder + 3) % 4})
		time.Sleep(40 * time.Second)
	}
	callerCrashes := func(c partnerTest, holder int) { c.Crash((holder + 1) % 4) }
	for name, test := range map[string]struct {
		takes time.Duration
		fault partnerFault
	}{
		"rollout": {slow, func(c partnerTest, _ int) {
			for old := range 4 {
				_ = c.Add().WaitReady(context.Background())
				_ = c.Stop(old)
				time.Sleep(3 * time.Second)
			}
		}},
		"holder crashes and restarts": {slow, func(c partnerTest, holder int) {
			time.Sleep(time.Until(c.partner.nextStart())) // the partner has only just got the last calls
			c.partner.ignores.Store(true)
			c.Crash(holder)
			c.partner.reset.Broadcast()
			time.Sleep(300 * time.Millisecond)
			c.partner.ignores.Store(false)
			c.Restart(holder)
			time.Sleep(10 * time.Second)
		}},
		"fast calls":     {fast, func(c partnerTest, holder int) { _ = c.Stop(holder) }},
		"caller crashes": {slow, callerCrashes},
		"holder crashes": {slow, func(c partnerTest, holder int) { c.Crash(holder); time.Sleep(15 * time.Second) }},
		"partition":      {slow, partition},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testutil.Must(t, callDuring(t, oneSingletonCalls, test.takes, test.fault)) })
		})
	}

	synctest.Test(t, func(t *testing.T) {
		testutil.WantError(t, callDuring(t, aValueCountsTheCalls, slow, callerCrashes), errSlotsLost)
	})
}
