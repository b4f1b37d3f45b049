package pubsub_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/libcluster-go/cluster/transport/mesh/meshtest"
	"github.com/libcluster-go/cluster/transport/mesh/pubsub"
)

// burst is several times as many messages as fit into smallQueues.
const burst = 500

func smallQueues() mesh.Config { return mesh.Config{ReceiveQueue: 4 << 10} }

const maxWait = 100 * time.Millisecond

// publishSlowly publishes the texts, and returns how long that took in total.
func publishSlowly(t *testing.T, ps *pubsub.PubSub, texts ...string) time.Duration {
	t.Helper()
	began := time.Now()
	for _, text := range texts {
		publish(t, ps, "t", text)
		synctest.Wait()
	}
	return time.Since(began)
}

func TestStuckSubscriberIsSkippedAndToldOfTheGap(t *testing.T) {
	for stuckNode, where := range []string{"local", "remote"} {
		t.Run(where, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var log bytes.Buffer
				config := smallQueues()
				config.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
				_, ps := start(t, 2, config)
				log.Reset()
				release := make(chan struct{})
				stuck := record(t, ps[stuckNode], "t", func() { <-release })
				healthy := record(t, ps[1-stuckNode], "t", nil)

				if took := publishSlowly(t, ps[0], numbers(burst)...); took < maxWait || took > 2*maxWait {
					t.Errorf("publishing took %s", took)
				}
				healthy.want(t, numbers(burst)...)
				if n := strings.Count(log.String(), "level=WARN"); n != 1 {
					t.Errorf("%d warnings, want 1:\n%s", n, &log)
				}

				close(release)
				got := stuck.take()
				if want := append(numbers(len(got)-1), gap); !slices.Equal(got, want) {
					t.Errorf("got %v, want %v", got, want)
				}

				// The publisher doesn't know yet that the subscriber is back.
				publish(t, ps[0], "t", "skipped")
				time.Sleep(time.Second)
				stuck.want(t, gap) // no later message is needed to show the gap
				publish(t, ps[0], "t", "again")
				stuck.want(t, "again")
			})
		})
	}
}

func TestSickNodeDelaysPublishOnce(t *testing.T) {
	for name, sicken := range map[string]func(*testing.T, *meshtest.Cluster, *pubsub.PubSub){
		"dead host": func(_ *testing.T, c *meshtest.Cluster, _ *pubsub.PubSub) { c.PowerOff(2) },
		"slow subscriber": func(t *testing.T, _ *meshtest.Cluster, ps *pubsub.PubSub) {
			t.Helper()
			record(t, ps, "t", func() {
				select {
				case <-time.After(time.Minute):
				case <-t.Context().Done():
				}
			})
		},
	} {
		for _, size := range []int{10_000, 200_000, 2_000_000} {
			t.Run(fmt.Sprint(name, " ", size), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					c, ps := start(t, 3, mesh.Config{})
					healthy := record(t, ps[1], "t", nil)
					sicken(t, c, ps[2])

					texts := slices.Repeat([]string{strings.Repeat("x", size)}, 10_000_000/size)
					if took := publishSlowly(t, ps[0], texts...); took == 0 || took > 2*maxWait {
						t.Errorf("publishing took %s", took)
					}
					healthy.want(t, texts...)
				})
			})
		}
	}
}

func TestForeverSkipsNobody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, ps := start(t, 2, smallQueues(), pubsub.MaxWait(pubsub.Forever))
		wakes := time.Now().Add(time.Minute)
		r := record(t, ps[1], "t", func() { time.Sleep(time.Until(wakes)) })

		texts := append(numbers(burst), strings.Repeat("x", 2<<20))
		publish(t, ps[0], "t", texts...)
		r.want(t, texts...)
	})
}

func TestSkippedNodeGetsItsGapBeforeALeave(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ps := start(t, 2, smallQueues())
		release := make(chan struct{})
		r := record(t, ps[1], "t", func() { <-release })
		publishSlowly(t, ps[0], numbers(burst)...)
		close(release)
		r.take()

		publish(t, ps[0], "t", "skipped")
		must(t, c.Node(0).Mesh().Close())
		r.want(t, gap)
	})
}

func TestFailedPublishIsAGapOnlyIfItReachedSomebody(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, ps := start(t, 2, mesh.Config{ReceiveQueue: 1, MaxMessage: 100})
		release := make(chan struct{})
		remote := record(t, ps[1], "t", func() { <-release })
		fail := func(within time.Duration, size int, want error) {
			t.Helper()
			ctx, cancel := context.WithTimeout(t.Context(), within)
			defer cancel()
			if err := ps[0].Publish(ctx, "t", make([]byte, size)); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
		publish(t, ps[0], "t", "a", "b") // b uses up the credit

		fail(0, 0, context.DeadlineExceeded)
		fail(time.Second, 100, mesh.ErrTooLarge)
		fail(time.Millisecond, 0, context.DeadlineExceeded)
		release <- struct{}{}
		publish(t, ps[0], "t", "c")

		local := record(t, ps[0], "t", nil)
		fail(0, 0, context.DeadlineExceeded)
		fail(time.Millisecond, 0, context.DeadlineExceeded)
		close(release)
		local.want(t, "")
		remote.want(t, "a", "b", "c", gap)
	})
}

func TestMemberWithoutALinkIsAGap(t *testing.T) {
	for name, end := range map[string]func(*meshtest.Cluster){
		"the link comes up": func(c *meshtest.Cluster) { c.Heal(); c.WaitConverged() },
		"the member leaves": func(c *meshtest.Cluster) { _ = c.Stop(0); time.Sleep(5 * time.Second) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c, ps := start(t, 3, mesh.Config{})
				r := record(t, ps[1], "t", nil)
				must(t, c.Stop(0))
				c.Cut(0, 1)
				c.Restart(0) // node 2 reports it, but node 1 never has a link that could end

				time.Sleep(1900 * time.Millisecond)
				r.want(t)
				time.Sleep(2 * time.Second)
				r.want(t, gap)

				time.Sleep(time.Minute)
				publish(t, ps[0], "t", "lost")
				r.want(t)
				end(c)
				r.want(t, gap)
			})
		})
	}
}

// Each node publishes from when it is ready until it stops.
func TestRolloutHasNoGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		const nodes = 10
		var messages, gaps, losses atomic.Int64
		var publishers sync.WaitGroup
		t.Cleanup(publishers.Wait)

		c := meshtest.Start(t, nodes, meshtest.Options{Setup: func(ctx context.Context, n *meshtest.Node) {
			ps, err := pubsub.New(n.Mesh())
			must(t, err)
			var last sync.Map
			_, err = ps.Subscribe("t", pubsub.Subscriber{
				Message: func(_ context.Context, m pubsub.Message) {
					messages.Add(1)
					number, _ := strconv.Atoi(string(m.Data))
					if before, ok := last.Swap(m.Header["run"], number); ok && before != number-1 {
						losses.Add(1)
					}
				},
				Gap: func(pubsub.Gap) { gaps.Add(1) },
			})
			must(t, err)

			run := mesh.WithHeader("run", fmt.Sprint(n.Index, time.Now()))
			publishers.Go(func() {
				_ = n.WaitReady(ctx)
				for i := 0; ctx.Err() == nil; i++ {
					_ = ps.Publish(ctx, "t", []byte(strconv.Itoa(i)), run) // fails only at the stop
					time.Sleep(50 * time.Millisecond)
				}
			})
		}})
		c.Delay(time.Millisecond)
		gaps.Store(0) // the first nodes may have been ready before the last had started

		for i := range nodes {
			c.Restart(i)
			time.Sleep(3 * time.Second)
		}
		if messages.Load() < 10_000 || gaps.Load() != 0 || losses.Load() != 0 {
			t.Errorf("%d messages, %d gaps, %d losses", messages.Load(), gaps.Load(), losses.Load())
		}
	})
}

// Links are cut, reset and healed, and the publisher and the subscriber's queue come and go. After
// each lost message, the subscriber must get a gap, and before the next message that it gets.
func TestEveryLossIsCoveredByAGap(t *testing.T) {
	for seed := range uint64(10) {
		synctest.Test(t, func(t *testing.T) {
			random := rand.New(rand.NewPCG(seed, 0))
			c, ps := start(t, 3, smallQueues())
			c.Delay(5 * time.Millisecond)
			var work atomic.Int64
			r := record(t, ps[1], "t", func() { time.Sleep(time.Duration(work.Swap(0))) })
			faults := []func(){
				func() { c.Cut(0, 1) }, func() { c.Cut(1, 2) }, c.Heal, c.Heal,
				func() { c.Network.Reset("10.0.0.1", "10.0.0.2") },
				func() { work.Store(int64(10 * time.Second)) },
			}

			next, sent, sentAtGap, inGap := 0, 0, 0, false
			check := func() {
				for _, text := range r.take() {
					number, _ := strconv.Atoi(text)
					switch {
					case text == gap:
						inGap, sentAtGap = true, sent
					case number < next || number > next && !inGap:
						t.Fatalf("seed %d: got %d instead of %d, without a gap", seed, number, next)
					default:
						next, inGap = number+1, false
					}
				}
			}
			for range 8 {
				faults[random.IntN(len(faults))]()
				for range random.IntN(200) {
					publish(t, ps[0], "t", strconv.Itoa(sent))
					sent++
					time.Sleep(100 * time.Millisecond)
					check()
				}
			}

			c.Heal()
			time.Sleep(time.Minute)
			check()
			if next < sent && sentAtGap < sent {
				t.Errorf("seed %d: of %d messages, the last to arrive was %d, and the last gap covers %d", seed, sent, next-1, sentAtGap)
			}
		})
	}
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

func TestNodeThatSetsThePaceIsLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		config := smallQueues()
		config.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		_, ps := start(t, 2, config)
		log.Reset()
		slow := record(t, ps[1], "t", func() { time.Sleep(time.Millisecond) })

		for began := time.Now(); time.Since(began) < 25*time.Second; {
			publish(t, ps[0], "t", strings.Repeat("x", 1000))
		}
		time.Sleep(time.Second)
		synctest.Wait()
		if slices.Contains(slow.take(), gap) || strings.Count(log.String(), "level=WARN") != 1 {
			t.Errorf("want no gap and one warning:\n%s", &log)
		}
	})
}

func TestMemberThatComesAndGoesWithoutALinkIsAGap(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, ps := start(t, 3, mesh.Config{})
		_ = c.Stop(2)
		c.Cut(1, 2)
		time.Sleep(time.Minute)
		var gaps atomic.Int32
		_, err := ps[1].Subscribe("t", pubsub.Subscriber{
			Message: func(context.Context, pubsub.Message) {}, Gap: func(pubsub.Gap) { gaps.Add(1) },
		})
		must(t, err)

		// It needs no link with node 1 to be ready, because it has no supervisor.
		brief := c.Network.Boot("10.0.0.3").Listen(mesh.Config{})
		if err := errors.Join(
			brief.Announce(transport.Announcement{State: transport.Ready, Identity: "brief"}),
			brief.Connect(t.Context(), c.Node(0).Host.Node()),
		); err != nil {
			t.Fatal(err)
		}
		time.Sleep(1500 * time.Millisecond)
		_ = brief.Close()
		time.Sleep(time.Second)
		if gaps.Load() == 0 {
			t.Error("there is no gap")
		}
	})
}

func TestBurstOfManyPublishersIsNotLogged(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		config := smallQueues()
		config.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))
		c, ps := start(t, 2, config, pubsub.MaxWait(pubsub.Forever))
		c.Delay(time.Millisecond)
		record(t, ps[1], "t", nil)
		time.Sleep(time.Second)
		log.Reset()

		var burst sync.WaitGroup
		for range 500 {
			burst.Go(func() { _ = ps[0].Publish(t.Context(), "t", make([]byte, 1000)) })
		}
		burst.Wait()
		time.Sleep(time.Minute)
		synctest.Wait()
		if log.Len() > 0 {
			t.Errorf("got:\n%s", &log)
		}
	})
}
