package mesh

import (
	"context"
	"fmt"
	"math"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/transport"
)

func TestPromiseBesideAnyDownAfter(t *testing.T) {
	for name, tt := range map[string]struct{ told, want time.Duration }{
		"tiny":         {1, 2 * time.Second},
		"shorter":      {5 * time.Second, 5 * time.Second},
		"huge":         {math.MaxInt64, 10 * time.Second},
		"all bits set": {-1, 10 * time.Second},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := NewFakeNet()
				holder, peer := network.Listen(t, 1, withoutTLS), network.Listen(t, 2, withoutTLS)
				hello := *peer.self.Load()
				hello.DownAfter = tt.told
				peer.self.Store(&hello)

				runSingleton(t, holder, 2)
				testutil.Must(t, holder.Connect(t.Context(), peer.Self()))
				synctest.Wait()
				left := func() time.Duration { return time.Until(holder.Snapshot().Promises[peer.id().String()].End) }
				if left() != tt.want {
					t.Errorf("a new link's promise lasts %s, want %s", left(), tt.want)
				}

				before := network.Written()
				time.Sleep(time.Minute)
				if written := network.Written() - before; written > 4000 {
					t.Errorf("the nodes have sent %d bytes in a minute, want at most a ping for each tick", written)
				}
				if left() < tt.want/2 || left() > tt.want {
					t.Errorf("after a minute, the promise lasts %s, want nearly %s", left(), tt.want)
				}

				runSingleton(t, holder, 1)
				if promises := holder.Snapshot().Promises; promises != nil {
					t.Errorf("a singleton without a quorum has the promises %v", promises)
				}
			})
		})
	}
}

// Whatever the settings, the grantor supports another holder only a second after the first has stopped relying on it.
func TestGrantorOutlastsTheHolder(t *testing.T) {
	for _, tt := range []struct{ holder, grantor time.Duration }{
		{10 * time.Second, 10 * time.Second},
		{10 * time.Second, time.Second},
		{time.Second, 10 * time.Second},
		{4 * time.Second, time.Minute},
	} {
		t.Run(fmt.Sprint(tt.holder, " beside ", tt.grantor), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := NewFakeNet()
				listen := func(i int, downAfter time.Duration) *control {
					return network.Listen(t, i, func(c *Config) {
						withoutTLS(c)
						c.Heartbeat, c.DownAfter = time.Second/2, downAfter
					})
				}
				holder, grantor := listen(1, tt.holder), listen(2, tt.grantor)
				runSingleton(t, holder, 2)
				testutil.Must(t, holder.Connect(t.Context(), grantor.Self()))
				synctest.Wait()
				promiseEnds := holder.Snapshot().Promises[grantor.id().String()].End

				testutil.Must(t, grantor.Ban(holder.Self()))
				runSingleton(t, grantor, 2)
				for len(grantor.Snapshot().Refused) > 0 && time.Since(promiseEnds) < time.Minute {
					time.Sleep(50 * time.Millisecond)
				}
				if margin := time.Since(promiseEnds); margin < time.Second || margin > 1200*time.Millisecond {
					t.Errorf("the promise has ended %s later for the grantor, want 1s", margin)
				}
			})
		})
	}
}

// A peer promises only the claims that it knows. If a renewal overtook a new claim, the holder would rely on a
// promise that was never made.
func TestRenewalFollowsTheClaim(t *testing.T) {
	for name, claimAndRenew := range map[string]func(t *testing.T, holder, grantor *control){
		"in a sync":                  claimAndSync,
		"in the tick of a busy link": claimJustBeforeABusyLinkRenews,
		"for a pending request":      claimJustBeforeARequestRenews,
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := NewFakeNet()
				holder, grantor := network.Listen(t, 1, withoutTLS), network.Listen(t, 2, withoutTLS)
				connect(t, holder, grantor)
				claimAndRenew(t, holder, grantor)
				if promise := holder.Snapshot().Promises[grantor.id().String()]; time.Since(promise.Began) > time.Millisecond {
					t.Fatalf("the promise is %+v, want one that has just begun", promise)
				}

				runSingleton(t, grantor, 2)
				if len(grantor.Snapshot().Refused) == 0 {
					t.Error("the holder has a promise, but the grantor has promised nothing")
				}
			})
		})
	}
}

func claimAndSync(t *testing.T, holder, _ *control) {
	t.Helper()
	runSingleton(t, holder, 2)
	_, err := holder.Sync(t.Context())
	testutil.Must(t, err)
}

// A busy link sends renewals of its own at regular times, to measure its round trip.
func claimJustBeforeABusyLinkRenews(t *testing.T, holder, grantor *control) {
	t.Helper()
	testutil.Must(t, holder.Handle("noise", func(context.Context, Message) {}))
	go func() {
		for grantor.Send(t.Context(), holder.Self(), "noise", nil) == nil && t.Context().Err() == nil {
			async.Sleep(t.Context(), 100*time.Millisecond)
		}
	}()
	claimJustBeforeARenewal(t, holder, grantor)
}

func claimJustBeforeARequestRenews(t *testing.T, holder, grantor *control) {
	t.Helper()
	keepRequestPending(t, holder, grantor)
	claimJustBeforeARenewal(t, holder, grantor)
}

// keepRequestPending makes a silent link send renewals, whether or not its node has a claim.
func keepRequestPending(t *testing.T, from, to *control) {
	t.Helper()
	testutil.Must(t, to.Respond("slow", func(ctx context.Context, _ Message) ([]byte, error) {
		<-ctx.Done()
		return nil, ctx.Err()
	}))
	go from.Request(t.Context(), to.Self(), "slow", nil)
}

// claimJustBeforeARenewal needs a link that sends renewals at regular times.
func claimJustBeforeARenewal(t *testing.T, holder, grantor *control) {
	t.Helper()
	nextRenewal := func() time.Time {
		for began := time.Now(); time.Since(began) < time.Hour; time.Sleep(time.Second / 4) {
			if sent, _ := holder.peer(grantor.id()).Link.PromiseBegan(); sent.After(began) {
				return sent
			}
		}
		t.Fatal("the link sends no renewal")
		return time.Time{}
	}
	first, second := nextRenewal(), nextRenewal()
	third := second.Add(second.Sub(first))

	time.Sleep(time.Until(third) - time.Microsecond)
	runSingleton(t, holder, 2)
	time.Sleep(2 * time.Microsecond)
}

func TestRenewalWithoutAClaimPromisesNothing(t *testing.T) {
	for name, before := range map[string]int{"never claimed": 1, "no longer claimed": 2} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				network := NewFakeNet()
				caller, peer := network.Listen(t, 1, withoutTLS), network.Listen(t, 2, withoutTLS)
				runSingleton(t, caller, before)
				connect(t, caller, peer)
				keepRequestPending(t, caller, peer)
				time.Sleep(5 * time.Second)

				runSingleton(t, caller, 1)
				time.Sleep(2100 * time.Millisecond)
				if sent, _ := caller.peer(peer.id()).Link.PromiseBegan(); time.Since(sent) > time.Second {
					t.Fatalf("the last renewal is %s old, want one each second", time.Since(sent))
				}
				runSingleton(t, peer, 2)
				if refused := peer.Snapshot().Refused; len(refused) > 0 {
					t.Errorf("the peer has promised %q to a node without claims", refused)
				}

				// The peer has promised nothing, so the answered renewals must not count for a later claim.
				cutOff(network, caller, peer)
				runSingleton(t, caller, 2)
				if promise := caller.Snapshot().Promises[peer.id().String()]; promise.Covers("job", time.Now()) {
					t.Errorf("the promise %+v covers a claim that was made after it began", promise)
				}
			})
		})
	}
}

// The renewals for a pending request come between the regular ones, and prolong the promise at both ends.
func TestGrantorOutlastsTheHolderAfterAnExtraRenewal(t *testing.T) {
	for phase := time.Duration(0); phase < 2*time.Second; phase += time.Second / 2 {
		synctest.Test(t, func(t *testing.T) {
			network := NewFakeNet()
			holder, grantor := network.Listen(t, 1, withoutTLS), network.Listen(t, 2, withoutTLS)
			runSingleton(t, holder, 2)
			connect(t, holder, grantor)
			keepRequestPending(t, holder, grantor)
			time.Sleep(5100*time.Millisecond + phase)

			cutOff(network, holder, grantor)
			promise := holder.Snapshot().Promises[grantor.id().String()]
			if age := time.Since(promise.Began); age > time.Second {
				t.Fatalf("the last renewal is %s old, want one each second", age)
			}
			runSingleton(t, grantor, 2)
			for len(grantor.Snapshot().Refused) > 0 && time.Since(promise.End) < time.Minute {
				time.Sleep(50 * time.Millisecond)
			}
			if margin := time.Since(promise.End); margin < time.Second || margin > 1600*time.Millisecond {
				t.Errorf("the promise has ended %s later for the grantor, want 1s and at most a tick", margin)
			}
		})
	}
}

func runSingleton(t *testing.T, m *control, minMembers int) {
	t.Helper()
	offers := []linkapi.Offer{{Name: "job", Stage: linkapi.Running, MinMembers: minMembers}}
	testutil.Must(t, m.Announce(linkapi.Announcement{State: transport.Ready, Offers: offers}))
}
