package mesh

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
)

// A rolling restart fails no request, provided that callers try the next node when a request wasn't
// sent.
func TestRequestsDuringARollingRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newFakeNet()
		net.SetDelay(100 * time.Microsecond)
		serve := func(c *Config) {
			c.MaxRequests = 2 // so that some requests wait
		}

		slow := func(ctx context.Context, _ Message) ([]byte, error) {
			async.Sleep(ctx, 20*time.Millisecond)
			return nil, context.Cause(ctx)
		}
		servers, client := net.listenAll(t, 3, serve), net.listen(t, 9, nil)
		for _, m := range servers {
			must(t, m.Respond("s", slow))
			connect(t, client, m)
		}
		var callers sync.WaitGroup
		var refused atomic.Int32
		for i := range 12 {
			callers.Go(func() {
				for end := time.Now().Add(2 * time.Second); time.Now().Before(end); i++ {
					if _, err := client.Request(t.Context(), nodeAt(i%3), "s", nil); errors.Is(err, ErrStopping) {
						refused.Add(1)
					} else if err != nil && !errors.Is(err, ErrNoNode) {
						t.Error(err)
					}
				}
			})
		}

		for i := range 9 {
			time.Sleep(107 * time.Millisecond)
			began := time.Now()
			if err := servers[i%3].Close(); err != nil || time.Since(began) > 200*time.Millisecond {
				t.Errorf("Close: got %v after %s, want nil within 200ms", err, time.Since(began))
			}
			servers[i%3] = net.listen(t, i%3, serve)
			must(t, servers[i%3].Respond("s", slow))
			connect(t, servers[i%3], client)
		}
		if callers.Wait(); refused.Load() == 0 {
			t.Error("setup: no request was made while a node was stopping")
		}
	})
}

// Close waits up to five seconds for requests in either direction.
func TestCloseWaitsForRequests(t *testing.T) {
	for _, tt := range []struct {
		closes      int // the node that closes: 0 is the caller, 1 the responder
		takes, wait time.Duration
		want        error
	}{
		{closes: 0, takes: 3 * time.Second, wait: 3 * time.Second, want: nil},
		{closes: 1, takes: 3 * time.Second, wait: 3 * time.Second, want: nil},
		{closes: 0, takes: time.Hour, wait: drainTimeout, want: ErrClosed},
		{closes: 1, takes: time.Hour, wait: drainTimeout, want: ErrDown},
	} {
		synctest.Test(t, func(t *testing.T) {
			ms := newFakeNet().listenAll(t, 2, nil)
			must(t, ms[1].Respond("s", func(ctx context.Context, _ Message) ([]byte, error) {
				async.Sleep(ctx, tt.takes)
				return make([]byte, 1<<20), context.Cause(ctx)
			}))
			connect(t, ms[0], ms[1])
			result := make(chan error)
			go func() { _, err := ms[0].Request(t.Context(), ms[1].Self(), "s", nil); result <- err }()
			synctest.Wait()
			began := time.Now()
			must(t, ms[tt.closes].Close())
			if err := <-result; !errors.Is(err, tt.want) || time.Since(began) != tt.wait {
				t.Errorf("node %d closes: got %v after %s, want %v after %s", tt.closes, err, time.Since(began), tt.want, tt.wait)
			}
		})
	}
}

// A node that takes the address of a draining node waits instead of getting an address conflict.
func TestSuccessorWaitsForTheDrain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		ms := n.listenAll(t, 2, nil)
		connect(t, ms[0], ms[1])
		ms[1].Respond("s", func(context.Context, Message) ([]byte, error) { time.Sleep(3 * time.Second); return nil, nil })
		go ms[0].Request(t.Context(), nodeAt(1), "s", nil)
		synctest.Wait()
		go ms[1].Close()
		time.Sleep(100 * time.Millisecond)
		if err := n.listen(t, 1, nil).Connect(t.Context(), nodeAt(0)); err != nil {
			t.Error(err)
		}
		time.Sleep(10 * time.Second)
	})
}

// A request to a draining node survives a network outage of over a second.
func TestDrainOutlastsAStall(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		ms := n.listenAll(t, 2, nil)
		connect(t, ms[0], ms[1])
		ms[1].Respond("s", func(context.Context, Message) ([]byte, error) {
			time.Sleep(20 * time.Millisecond)
			return nil, nil
		})
		go func() {
			time.Sleep(10 * time.Millisecond)
			cutOff(n, ms[0], ms[1])
			go ms[1].Close()
			time.Sleep(1200 * time.Millisecond)
			n.heal()
		}()
		if _, err := ms[0].Request(t.Context(), nodeAt(1), "s", nil); err != nil {
			t.Error(err)
		}
		time.Sleep(10 * time.Second)
	})
}
