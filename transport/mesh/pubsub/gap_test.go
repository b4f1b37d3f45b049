package pubsub_test

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/libcluster-go/cluster/transport/mesh/pubsub"
)

// burst is several times as many messages as fit into smallQueues.
const burst = 500

func smallQueues() mesh.Config { return mesh.Config{ReceiveQueue: 4 << 10} }

func TestStuckSubscriberIsToldOfTheGap(t *testing.T) {
	for name, send := range map[string]func(context.Context, *pubsub.PubSub, []byte) (ok bool){
		"stall": func(ctx context.Context, ps *pubsub.PubSub, data []byte) bool {
			return ps.Publish(ctx, "t", data) == nil
		},
		"deadline": func(ctx context.Context, ps *pubsub.PubSub, data []byte) bool {
			ctx, cancel := context.WithTimeout(ctx, time.Millisecond)
			defer cancel()
			return ps.Publish(ctx, "t", data) == nil
		},
		"skip": func(_ context.Context, ps *pubsub.PubSub, data []byte) bool {
			skipped, err := ps.TryPublish("t", data)
			return err == nil && len(skipped) == 0
		},
	} {
		for stuckNode, where := range []string{"local", "remote"} {
			t.Run(name+" "+where, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					_, ps := start(t, 2, smallQueues())
					release := make(chan struct{})
					stuck := record(t, ps[stuckNode], "t", func() { <-release })
					healthy := record(t, ps[1-stuckNode], "t", nil)

					var want []string
					for _, text := range numbers(burst) {
						if !send(t.Context(), ps[0], []byte(text)) {
							text = gap
						}
						want = append(want, text)
						synctest.Wait()
					}
					if want[burst-1] != gap {
						t.Error("the queue has never filled")
					}

					close(release)
					healthy.want(t, numbers(burst)...)
					stuck.want(t, slices.Compact(want)...) // no later message is needed to show the gap
				})
			})
		}
	}
}

func TestUndeliveredMessageIsAGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ps := start(t, 2, mesh.Config{})
		local, remote := record(t, ps[0], "t", nil), record(t, ps[1], "t", nil)
		cancelled, cancel := context.WithCancel(t.Context())
		cancel()

		for _, fail := range []func(){
			func() { _ = ps[0].Publish(cancelled, "t", nil) },
			func() { _, _ = ps[0].TryPublish("t", make([]byte, 2<<20)) },
			func() { _ = c.Node(0).Mesh().BroadcastAll(t.Context(), pubsub.Subject, nil) },
			func() { _ = c.Node(0).Mesh().BroadcastAll(t.Context(), pubsub.Subject, []byte{2, 't'}) },
		} {
			fail()
			local.want(t, gap)
			remote.want(t, gap)
		}
	})
}

func TestGapAtBothEndsOfAPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ps := start(t, 2, mesh.Config{})
		r := record(t, ps[1], "t", func() { time.Sleep(20 * time.Second) })

		publish(t, ps[0], "t", "a", "b") // b still waits when the link ends
		synctest.Wait()
		c.Cut(0, 1)
		publish(t, ps[0], "t", "accepted and lost")
		time.Sleep(time.Minute)
		r.want(t, "a", "b", gap)

		publish(t, ps[0], "t", "not sent")
		c.Heal()
		c.WaitConverged()
		r.want(t, gap)
	})
}

// A cache that is cleared at a gap must not miss a message that is published after that.
func TestNoLossAfterTheLastGap(t *testing.T) {
	for seed := range uint64(8) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			c, ps := start(t, 2, mesh.Config{})
			c.Delay(100 * time.Millisecond) // so a link comes up at one end well before the other
			c.Cut(0, 1)
			time.Sleep(15*time.Second + time.Duration(random.IntN(5000))*time.Millisecond)
			r := record(t, ps[1], "t", nil)
			c.Heal()

			var got []string
			sentAtGap := -1
			for sent := 0; len(got) < 50; sent++ {
				publish(t, ps[0], "t", strconv.Itoa(sent))
				time.Sleep(20 * time.Millisecond)
				for _, text := range r.take() {
					got = append(got, text)
					if text == gap {
						got, sentAtGap = nil, sent+1
					}
				}
			}

			first, _ := strconv.Atoi(got[0])
			if first > sentAtGap || !slices.Equal(got, numbers(first + len(got))[first:]) {
				t.Errorf("seed %d: %d were published before the last gap, and then came %v", seed, sentAtGap, got)
			}
		})
	}
}

// In an errgroup, the cause of a context can be an earlier error of Publish, which names other nodes.
func TestCancelledPublishIsAGapWhateverTheCause(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ps := start(t, 2, mesh.Config{})
		r := record(t, ps[1], "t", nil)
		ctx, cancel := context.WithCancelCause(t.Context())
		cancel(errors.Join(&mesh.NodeError{Op: "send", Node: c.Node(0).Mesh().Self(), Err: mesh.ErrStalled}))

		_ = ps[0].Publish(ctx, "t", nil)
		r.want(t, gap)
	})
}
