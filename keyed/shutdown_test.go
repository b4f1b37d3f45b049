package keyed_test

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/keyed"
	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/libcluster-go/cluster/web"
)

// runSingleton starts a singleton on node 0, which calls last once it is told to stop.
func (c *counters) runSingleton(last func()) {
	run := func(ctx context.Context) error { <-ctx.Done(); last(); return nil }
	go c.Node(0).RunSingleton(c.t.Context(), cluster.Singleton{Name: "job", Run: run})
	time.Sleep(time.Second)
}

func (c *counters) blockSingleton() { c.runSingleton(func() { <-c.t.Context().Done() }) }

func (c *counters) blockRequest() {
	respond := func(context.Context, mesh.Message) ([]byte, error) { <-c.t.Context().Done(); return nil, nil }
	testutil.Must(c.t, c.Node(0).Mesh().Respond("stuck", respond))
	go c.Node(1).Mesh().Request(c.t.Context(), c.Node(0).Mesh().Self(), "stuck", nil)
	time.Sleep(time.Second)
}

func TestShutdownThatRunsOutOfTimeSavesTheValues(t *testing.T) {
	serve := func(_ context.Context, n *clustertest.Node) { n.Serve(&http.Server{}, web.Options{}) }
	for name, tt := range map[string]struct {
		block  func(*counters)
		setups []setup
	}{
		"singleton":           {block: (*counters).blockSingleton},
		"request":             {block: (*counters).blockRequest},
		"singleton and Serve": {block: (*counters).blockSingleton, setups: []setup{serve}},
		"request and Serve":   {block: (*counters).blockRequest, setups: []setup{serve}},
	} {
		for _, timeout := range []time.Duration{0, 3 * time.Second} {
			t.Run(fmt.Sprint(name, " ", timeout), func(t *testing.T) {
				withCounters(t, 3, keyed.Options[int]{}, func(c *counters) {
					tt.block(c)
					c.shutDownUnderLoad(timeout)
				}, tt.setups...)
			})
		}
	}
}

// shutDownUnderLoad ends node 0's process when Shutdown has given up. Until then, a consumer fetches values back.
func (c *counters) shutDownUnderLoad(timeout time.Duration) {
	acknowledged := make(chan map[string]int)
	go func() {
		counts := map[string]int{}
		for k := 0; ; k++ {
			key := fmt.Sprint(k % 30)
			if _, err := increment(c.t.Context(), c.maps[0], key); err != nil {
				acknowledged <- counts
				return
			}
			counts[key]++
			time.Sleep(20 * time.Millisecond)
		}
	}()
	time.Sleep(time.Second)

	if err := c.Node(0).Shutdown(testutil.Within(c.t, timeout)); !errors.Is(err, context.DeadlineExceeded) {
		c.t.Errorf("got %v; want the context's error", err)
	}
	c.Crash(0)
	for key, n := range <-acknowledged {
		c.incrementTo(1, []string{key}, n+1, time.Second)
	}
	time.Sleep(time.Minute)
	c.wantNodesLost(0)
}

func TestShutdownThatRunsOutOfTimeReportsAValueThatCantMove(t *testing.T) {
	for _, singletonTakes := range []time.Duration{0, 700 * time.Millisecond, 3 * time.Second} {
		numbers, makeNumbers := mapsOf[float64](2, "numbers")
		withCounters(t, 2, keyed.Options[int]{}, func(c *counters) {
			testutil.Must(c.t, numbers[0].Do(c.t.Context(), "k", func(v *float64) error {
				*v = math.NaN()
				return nil
			}))
			c.runSingleton(func() { time.Sleep(singletonTakes) })
			testutil.WantErrorText(c.t, c.Node(0).Shutdown(testutil.Within(c.t, 0)), "1 values … NaN")
			testutil.WantErrorText(c.t, c.Stop(0), "1 values … NaN")
		}, makeNumbers)
	}
}

func TestShutdownWithoutTimeKeepsThePromptChangesOfASingleton(t *testing.T) {
	withCounters(t, 2, keyed.Options[int]{}, func(c *counters) {
		keys := c.keys(1, "")
		c.runSingleton(func() {
			time.Sleep(300 * time.Millisecond)
			c.incrementTo(0, keys, 1, time.Second)
		})
		testutil.Must(c.t, c.Node(0).Shutdown(testutil.Within(c.t, 0)))
		c.incrementTo(1, keys, 2, time.Second)
	})
}

func TestNodeThatIsCutOffReportsItsLoss(t *testing.T) {
	for name, cutOff := range map[string]func(*counters){
		"silent":  func(c *counters) { c.Cut(0, 1) },
		"refused": func(c *counters) { refuse(c.Cluster, 0) },
	} {
		for _, delay := range []time.Duration{-1, 0, 5 * time.Minute} {
			for _, ago := range []time.Duration{0, 25 * time.Second, 10 * time.Minute} {
				t.Run(fmt.Sprint(name, " ", ago, " ago, FailoverDelay ", delay), func(t *testing.T) {
					withCounters(t, 2, keyed.Options[int]{FailoverDelay: delay}, func(c *counters) {
						c.incrementTo(0, c.keys(0, ""), 1, noRequest)
						cutOff(c)
						time.Sleep(ago)
						err := c.Node(0).Shutdown(testutil.Within(c.t, 40*time.Second))
						testutil.WantErrorText(c.t, err, "20 values")
					})
				})
			}
		}
	}
}

func TestLastNodeStopsWithoutAnErrorAfterAnEarlierFailure(t *testing.T) {
	for name, fail := range map[string]func(*counters){
		"another node has survived": func(c *counters) { c.Crash(2); time.Sleep(time.Minute) },
		"the others have returned":  func(c *counters) { refuse(c.Cluster, 0); time.Sleep(time.Minute); c.repair() },
	} {
		t.Run(name, func(t *testing.T) {
			withCounters(t, 3, keyed.Options[int]{}, func(c *counters) {
				c.incrementTo(0, c.keys(0, ""), 1, noRequest)
				fail(c)
				for _, n := range slices.Backward(c.Running()) {
					testutil.Must(c.t, n.Shutdown(c.t.Context()))
				}
			})
		})
	}
}

func TestEmptyNodeThatIsCutOffStopsWithoutAnError(t *testing.T) {
	withCounters(t, 2, keyed.Options[int]{}, func(c *counters) {
		c.Cut(0, 1)
		time.Sleep(time.Minute)
		testutil.Must(c.t, c.Node(0).Shutdown(c.t.Context()))
	})
}
