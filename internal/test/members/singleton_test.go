package members_test

import (
	"bytes"
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"os"
	"runtime"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/memory"
	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/libcluster-go/cluster/transport/mesh/meshtest"
)

func TestSingletonInARollingRestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := &job{t: t, minMembers: 1, cleanup: 2 * time.Second}
		c := meshtest.Start(t, 5, meshtest.Options{Supervisor: []cluster.Option{cluster.WithManualReady()}, Setup: j.setup})
		c.Delay(5 * time.Millisecond)
		for _, n := range c.Running() {
			n.MarkReady()
		}

		for i := range 10 {
			time.Sleep(3 * time.Second)
			j.wantOn(rank(5)[0])
			if i < 5 { // the second round stops without draining
				must(t, c.Node(i).Drain(t.Context()))
			}
			must(t, c.Stop(i%5))
			c.Restart(i % 5).MarkReady()
		}
		j.wantSmooth(100 * time.Millisecond)
	})
}

func TestSingletonIsHandedOverAcrossACut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := &job{t: t, minMembers: 3, cleanup: 2 * time.Second}
		c, r := meshtest.Start(t, 5, meshtest.Options{Setup: j.setup}), rank(5)
		time.Sleep(noticed)
		c.Cut(r[0], r[1])
		time.Sleep(noticed)
		j.wantOn(r[0])

		must(t, c.Node(r[0]).Drain(t.Context()))
		time.Sleep(time.Second)
		j.wantOn(r[1])

		c.Restart(r[0])
		time.Sleep(noticed)
		j.wantOn(r[0])
		j.wantSmooth(time.Second)
	})
}

// Two nodes become ready at the same moment, so each believes that it is the owner.
func TestSimultaneousClaims(t *testing.T) {
	for _, cut := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			j := &job{t: t, minMembers: 1, cleanup: time.Second}
			c := meshtest.Start(t, 3, meshtest.Options{Supervisor: []cluster.Option{cluster.WithManualReady()}, Setup: j.setup})
			r := rank(3)
			if cut {
				c.Cut(r[0], r[1])
			}
			c.Delay(5 * time.Millisecond)
			time.Sleep(noticed)

			c.Node(r[0]).MarkReady()
			c.Node(r[1]).MarkReady()
			time.Sleep(3 * time.Second)
			j.wantOn(r[0])
			j.wantSmooth(time.Second)
		})
	}
}

// As long as all nodes have one peer in common, no mix of faults makes the job run twice.
func TestSingletonUnderRandomFaults(t *testing.T) {
	seeds := uint64(5)
	if os.Getenv("CLUSTER_FULL") == "1" {
		seeds = 300
	}
	for seed := range seeds {
		t.Run(fmt.Sprint("seed ", seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { randomFaults(t, rand.New(rand.NewPCG(seed, 0))) })
		})
	}
}

func randomFaults(t *testing.T, random *rand.Rand) {
	t.Helper()
	j := &job{t: t, minMembers: 3, cleanup: time.Duration(random.IntN(3000)) * time.Millisecond}
	c, r := meshtest.Start(t, 5, meshtest.Options{Setup: j.setup}), rank(5)
	c.Delay(time.Duration(random.IntN(40)) * time.Millisecond)

	for range 25 {
		pick := random.Perm(4) // r[4] is the common peer
		node, other := r[pick[0]], r[pick[1]]
		switch random.IntN(6) {
		case 0, 1:
			c.Cut(node, other)
		case 2:
			c.Heal()
		case 3:
			sup := c.Node(node)
			go func() { _ = sup.Drain(t.Context()) }() // fails if a restart comes first
		default:
			c.Restart(node)
		}
		time.Sleep(time.Millisecond << random.IntN(15))
	}

	c.Restart(r[0])
	time.Sleep(2 * noticed)
	j.wantOn(r[0])
	j.wantSmooth(time.Minute) // each cut delays a start until it is noticed
}

func TestSingletonInAPartition(t *testing.T) {
	r := rank(5)
	for minMembers, want := range map[int][]int{2: {r[0], r[2]}, 3: {r[2]}, 4: nil} {
		synctest.Test(t, func(t *testing.T) {
			j := &job{t: t, minMembers: minMembers}
			c := meshtest.Start(t, 5, meshtest.Options{Setup: j.setup})
			time.Sleep(time.Second)

			c.Partition(r[:2], r[2:])
			time.Sleep(noticed)
			j.wantOn(want...)

			c.Heal()
			time.Sleep(time.Minute)
			j.wantOn(r[0])
		})
	}
}

func TestSingletonAfterACrashAndWithAHostDown(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := &job{t: t, minMembers: 2}
		c, r := meshtest.Start(t, 5, meshtest.Options{Setup: j.setup}), rank(5)
		time.Sleep(time.Second)

		c.Crash(r[0])
		time.Sleep(200 * time.Millisecond)
		j.wantOn(r[1])

		c.PowerOff(r[1])
		time.Sleep(noticed)
		j.wantOn(r[2])

		c.Restart(r[0])
		time.Sleep(noticed)
		j.wantOn(r[0])
	})
}

func TestSingletonOnTheMemoryTransport(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := &job{t: t, minMembers: 1, cleanup: time.Second}
		network, r := memory.New(), rank(3)
		nodes := numbered(3).All()
		network.Cut(nodes[r[0]].Node, nodes[r[1]].Node)

		for _, i := range []int{r[2], r[1], r[0]} {
			j.runOn(t.Context(), start(t, listing(join(t, network, nodes[i].Node), string(nodes[r[2]].Node))), i)
			time.Sleep(2 * time.Second)
			j.wantOn(i)
		}
		j.wantSmooth(time.Millisecond)
	})
}

func TestSingletonIsRestartedWithBackoff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		runs := []func(){func() {}, func() { panic("boom") }, runtime.Goexit, func() { time.Sleep(time.Minute) }, cancel}

		node := meshtest.Start(t, 1, meshtest.Options{}).Node(0)
		var pauses []time.Duration
		var ended time.Time
		must(t, node.RunSingleton(ctx, "job", 1, func(context.Context) {
			defer func() { ended = time.Now() }()
			pauses = append(pauses, time.Since(ended))
			runs[len(pauses)-1]()
		}))

		if got, want := fmt.Sprint(pauses[1:]), "[100ms 200ms 400ms 100ms]"; got != want {
			t.Errorf("pauses: got %s, want %s", got, want)
		}
	})
}

func TestSlowSingleton(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := &job{t: t, minMembers: 2, cleanup: time.Minute}
		c, r := meshtest.Start(t, 2, meshtest.Options{Setup: j.setup}), rank(2)
		time.Sleep(2 * time.Minute)

		must(t, c.Node(r[0]).Drain(t.Context()))
		time.Sleep(time.Second)
		j.wantOn(r[1])
		j.wantSmooth(time.Second)

		if err := c.Stop(r[1]); err == nil || !strings.Contains(err.Error(), `["job"] have not returned`) {
			t.Errorf("Wait: got %v, want the singleton's key", err)
		}
	})
}

func TestManySingletons(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var running [200]atomic.Int32
		c := meshtest.Start(t, 3, meshtest.Options{Setup: func(ctx context.Context, n *meshtest.Node) {
			for key := range running {
				go n.RunSingleton(ctx, fmt.Sprint(key), 2, func(ctx context.Context) {
					if running[key].Add(1) > 1 {
						t.Errorf("%d runs twice", key)
					}
					<-ctx.Done()
					time.Sleep(100 * time.Millisecond)
					running[key].Add(-1)
				})
			}
		}})
		time.Sleep(time.Second)
		c.Restart(0)
		time.Sleep(time.Second)

		for key := range running {
			if running[key].Load() == 0 {
				t.Errorf("%d doesn't run", key)
			}
		}
	})
}

func TestRunSingletonErrors(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := &job{t: t, minMembers: 1}
		node := meshtest.Start(t, 1, meshtest.Options{Setup: j.setup}).Node(0)
		run := func(context.Context) { t.Error("the function was called") }

		for want, err := range map[string]error{
			"the same key":    node.RunSingleton(t.Context(), "job", 1, run),
			"minMembers is 0": node.RunSingleton(t.Context(), "other", 0, run),
			"is nil":          node.RunSingleton(t.Context(), "other", 1, nil),
		} {
			if err == nil || !strings.Contains(err.Error(), want) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
	})
}

// When a partition heals, the owner may hear of enough members before it hears of the claim.
func TestSingletonWhileAPartitionHeals(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := &job{t: t, minMembers: 3, cleanup: time.Second}
		c, r := meshtest.Start(t, 5, meshtest.Options{}), rank(5)
		c.Partition(r[:2], r[2:])
		time.Sleep(noticed)
		for _, n := range c.Running() {
			j.setup(t.Context(), n)
		}
		time.Sleep(time.Second)
		j.wantOn(r[2])

		for _, i := range []int{r[1], r[0]} {
			from, to := c.Node(i), c.Node(r[3])
			c.Network.Restore(from.Host.IP(), to.Host.IP())
			must(t, from.Mesh().Connect(t.Context(), to.Host.Node()))
			time.Sleep(time.Second)
		}
		time.Sleep(time.Second)
		j.wantOn(r[0])
		j.wantSmooth(time.Second)
	})
}

func TestMembersAcrossACutCountTowardsTheMinimum(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := &job{t: t, minMembers: 3}
		c, r := meshtest.Start(t, 3, meshtest.Options{}), rank(3)
		c.Cut(r[0], r[1])
		time.Sleep(noticed)

		j.setup(t.Context(), c.Node(r[0]))
		time.Sleep(4 * time.Second)
		j.wantOn(r[0])
	})
}

// A node that is left alone has to run all singletons, so the limit is on the calls.
func TestTooManySingletonsFailImmediately(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := meshtest.Start(t, 2, meshtest.Options{})
		var running atomic.Int64
		run := func(ctx context.Context, key int) error {
			return c.Node(0).RunSingleton(ctx, fmt.Sprint(key), 1, func(ctx context.Context) {
				running.Add(1)
				<-ctx.Done()
			})
		}
		for key := range 1024 {
			go run(t.Context(), key)
		}
		time.Sleep(time.Second)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if err := run(ctx, 1024); err == nil || !strings.Contains(err.Error(), "1024") {
			t.Errorf("got %v, want an error that names the limit", err)
		}

		c.Stop(1)
		time.Sleep(time.Second)
		if running.Load() != 1024 {
			t.Errorf("%d singletons run on the last node, want 1024", running.Load())
		}
	})
}

func TestSingletonSaysThatItLacksMembers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log bytes.Buffer
		logger := cluster.WithLogger(slog.New(slog.NewTextHandler(&log, nil)))
		j := &job{t: t, minMembers: 3}
		c := meshtest.Start(t, 1, meshtest.Options{Setup: j.setup, Supervisor: []cluster.Option{logger}})
		time.Sleep(time.Hour)
		c.Stop(0)

		if n := strings.Count(log.String(), `"singleton waits for more members" key=job members=1 min_members=3`); n != 1 {
			t.Errorf("the reason is logged %d times, want once:\n%s", n, &log)
		}
	})
}

// The links of a partition end up to a heartbeat apart. In between, a node of the smaller side may
// own the key, and see a majority through a link of its peer that hasn't ended yet.
func TestSingletonStaysOffTheSmallerSide(t *testing.T) {
	const phases = 8
	for _, heartbeat := range []time.Duration{2 * time.Second, 10 * time.Second} {
		for delay := 3 * heartbeat; delay < 4*heartbeat; delay += heartbeat / phases {
			t.Run(fmt.Sprintf("heartbeat %s, cut at %s", heartbeat, delay), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					j, r := &job{t: t, minMembers: 3}, rank(5)
					config := mesh.Config{Heartbeat: heartbeat, DownAfter: 5 * heartbeat}
					c := meshtest.Start(t, 5, meshtest.Options{Setup: j.setup, Mesh: config})
					time.Sleep(delay)

					// Traffic makes this link the last one to end.
					must(t, c.Node(r[2]).Mesh().Send(t.Context(), c.Node(r[4]).Host.Node(), "any", nil))
					synctest.Wait()
					c.Partition([]int{r[1], r[4]}, []int{r[0], r[2], r[3]})
					time.Sleep(2 * config.DownAfter)

					j.wantOn(r[0])
					j.wantSmooth(time.Second)
				})
			})
		}
	}
}

// The smaller side's owner begins with enough links, one of which is dead and ends while it syncs.
func TestSingletonStaysOffTheSmallerSideAfterAnEarlierCut(t *testing.T) {
	atEachPhase(t, func(t *testing.T, delay time.Duration) {
		t.Helper()
		j, r := &job{t: t, minMembers: 3}, rank(5)
		c := meshtest.Start(t, 5, meshtest.Options{Setup: j.setup})
		send := func(from, to int) {
			must(t, c.Node(r[from]).Mesh().Send(t.Context(), c.Node(r[to]).Host.Node(), "any", nil))
		}
		time.Sleep(delay)
		c.Cut(r[0], r[2])
		time.Sleep(time.Minute)

		// The links end in the order of their last traffic.
		for _, from := range []int{0, 2, 3} {
			send(from, 1)
			send(from, 4)
		}
		time.Sleep(600 * time.Millisecond)
		send(2, 1)
		time.Sleep(time.Second)
		send(3, 4)
		synctest.Wait()

		c.Partition([]int{r[1], r[4]}, []int{r[0], r[2], r[3]})
		time.Sleep(time.Minute)
		j.wantOn(r[0])
		j.wantSmooth(time.Second)
	})
}

// The link that completes the minimum goes silent whenever it has come up.
func TestSingletonStartsDespiteALinkThatKeepsFailing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := &job{t: t, minMembers: 3}
		c, r := meshtest.Start(t, 3, meshtest.Options{Setup: j.setup}), rank(3)
		awaitLinks := func(want int) {
			for len(c.Node(r[1]).Mesh().Links()) != want {
				time.Sleep(2 * time.Millisecond)
			}
		}
		c.Delay(5 * time.Millisecond)
		time.Sleep(noticed)
		c.Cut(r[1], r[2])
		must(t, c.Node(r[0]).Drain(t.Context()))

		for range 3 {
			awaitLinks(1)
			c.Heal()
			awaitLinks(2)
			c.Cut(r[1], r[2])
		}
		j.wantOn(r[1])
	})
}
