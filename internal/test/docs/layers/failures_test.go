// These tests follow layers/docs/failures.md, and read its figures from the page.

package layers_test

import (
	"context"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/layers/tasks"
)

// promisedSeconds returns the number of seconds that follows some text in the guide.
func promisedSeconds(t *testing.T, before string) time.Duration {
	t.Helper()
	number := testutil.Find(t, "layers/docs/failures.md", before+`\s+(a|\d+)\s+second`)
	if number == "a" {
		return time.Second
	}
	return testutil.MustGet(time.ParseDuration(number + "s"))
}

// A site has five nodes. Nodes 0 and 1 share a machine, and node 0 starts as the leader.
type site struct {
	*clustertest.Cluster

	counts  [5]*keyed.Map[int]
	running [5]atomic.Int32 // how many singletons and tasks each node runs
}

const siteKeys, siteTasks = 50, 20

func startSite(t *testing.T) *site {
	t.Helper()
	s, list := new(site), map[string]int{}
	for i := range siteTasks {
		list[fmt.Sprint(i)] = i
	}

	setup := func(ctx context.Context, n *clustertest.Node) {
		run := func(ctx context.Context) error {
			s.running[n.Index].Add(1)
			defer s.running[n.Index].Add(-1)
			<-ctx.Done()
			return nil
		}
		s.counts[n.Index] = testutil.MustGet(keyed.New(n.Supervisor, "counts", keyed.Options[int]{}))
		go singleton.Run(ctx, n.Supervisor, singleton.Job{Name: "reports", Priority: max(0, 1-n.Index), Run: run})
		testutil.Must(t, tasks.Start(ctx, n.Supervisor, tasks.Group[int]{
			Name: "mailboxes",
			List: func(context.Context, []string) (map[string]int, error) { return list, nil },
			Run:  func(ctx context.Context, _ string, _ int) error { return run(ctx) },
		}))
	}
	s.Cluster = clustertest.Start(t, len(s.counts), clustertest.Options{
		Setup:   setup,
		PerNode: func(i int, o *clustertest.Options) { o.Machine = fmt.Sprint(max(i, 1)) },
	})
	time.Sleep(2 * time.Minute)

	for key := range siteKeys {
		testutil.Must(t, s.counts[key%len(s.counts)].Do(t.Context(), fmt.Sprint(key), func(n *int) error { *n++; return nil }))
	}
	return s
}

// wantAllWorkOn checks that the nodes from first on run all the work, and have every write.
func (s *site) wantAllWorkOn(t *testing.T, first int) {
	t.Helper()
	var running int32
	for i := first; i < len(s.running); i++ {
		running += s.running[i].Load()
	}
	if running != siteTasks+1 {
		t.Errorf("the others run %d singletons and tasks; want %d", running, siteTasks+1)
	}

	for key := range siteKeys {
		var got int
		err := s.counts[first].Do(testutil.Within(t, time.Millisecond), fmt.Sprint(key), func(n *int) error {
			got = *n
			return keyed.Unchanged
		})
		if err != nil || got != 1 {
			t.Errorf("key %d has %d, %v; want 1", key, got, err)
		}
	}
}

func TestOneMachineCanFail(t *testing.T) {
	limit := promisedSeconds(t, `resume\s+elsewhere\s+in\s+about`)
	for name, fail := range map[string]func(*site){
		"crashes":    func(s *site) { s.Crash(0); s.Crash(1) },
		"dies":       func(s *site) { s.PowerOff(0); s.PowerOff(1) },
		"is cut off": func(s *site) { s.Partition([]int{0, 1}, []int{2, 3, 4}) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				s := startSite(t)
				fail(s)
				time.Sleep(limit)
				s.wantAllWorkOn(t, 2)
				s.Heal()
			})
		})
	}
}

func TestTableOfOneFailure(t *testing.T) {
	for row, fail := range map[string]func(*site){
		"A node shuts down gracefully":      func(s *site) { go s.Stop(0) },
		"A process crashes":                 func(s *site) { s.Crash(0) },
		"A host dies, or a process freezes": func(s *site) { s.PowerOff(0) },
		"A node is cut off":                 func(s *site) { s.Partition([]int{0}, []int{1, 2, 3, 4}) },
	} {
		t.Run(row, func(t *testing.T) {
			limit := promisedSeconds(t, row+` \| Within`)
			synctest.Test(t, func(t *testing.T) {
				s := startSite(t)
				fail(s)
				time.Sleep(limit)
				s.wantAllWorkOn(t, 1)
				s.Heal()
			})
		})
	}
}

// "End a pause by hand" in layers/docs/failures.md, after two of three hosts have died.
func TestEndingAPauseByHand(t *testing.T) {
	for name, tt := range map[string]struct {
		act  func(c *clustertest.Cluster, expect *int)
		want int32
	}{
		"do nothing":      {func(*clustertest.Cluster, *int) {}, 0},
		"start new nodes": {func(c *clustertest.Cluster, _ *int) { c.Add(); c.Add() }, 1},
		"last resort":     {func(c *clustertest.Cluster, expect *int) { *expect = 1; c.Restart(0) }, 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var expect int
				var leaders atomic.Int32
				job := singleton.Job{Name: "reports", Run: func(ctx context.Context) error {
					leaders.Add(1)
					defer leaders.Add(-1)
					<-ctx.Done()
					return nil
				}}
				c := clustertest.Start(t, 3, clustertest.Options{
					Setup: func(ctx context.Context, n *clustertest.Node) { go singleton.Run(ctx, n.Supervisor, job) },
					PerNode: func(_ int, o *clustertest.Options) {
						o.Supervisor = append(o.Supervisor, cluster.WithBootstrapExpect(expect))
					},
				})
				time.Sleep(time.Minute)
				c.PowerOff(1)
				c.PowerOff(2)
				time.Sleep(10 * time.Minute)

				tt.act(c, &expect)
				time.Sleep(time.Minute + 15*time.Second)
				if got := leaders.Load(); got != tt.want {
					t.Errorf("got %d leaders; want %d", got, tt.want)
				}
			})
		})
	}
}
