package singleton_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
)

// startWithPriorities runs a job on five nodes. first and second have the highest priorities, and the lowest scores.
func startWithPriorities(t *testing.T, j *job) (c *clustertest.Cluster, first, second int) {
	t.Helper()
	first, second = rank(5)[4], rank(5)[3]
	j.t, j.minMembers, j.priorities = t, 3, map[int]int{first: 2, second: 1}
	c = clustertest.Start(t, 5, clustertest.Options{Setup: j.setup})
	time.Sleep(time.Second)
	return c, first, second
}

func TestASingletonFollowsThePriorities(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := &job{cleanup: time.Second}
		c, first, second := startWithPriorities(t, j)
		j.wantOn(first)

		time.Sleep(time.Minute) // a new process leaves an orphaned singleton to the others
		c.Partition([]int{first}, rank(5)[:4])
		time.Sleep(20 * time.Second)
		j.wantOn(second)

		for range 5 { // a node that keeps failing takes nothing away
			c.Heal()
			time.Sleep(40 * time.Second)
			c.Partition([]int{first}, rank(5)[:4])
			time.Sleep(20 * time.Second)
		}
		j.wantStarts(2)

		c.Heal()
		time.Sleep(70 * time.Second)
		j.wantOn(first)
		j.wantSmooth(noticed)
	})
}

func TestASingletonReturnsToAPreferredNodeOnWhichItHasFailed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j := &job{failsOn: rank(5)[3:]}
		_, first, _ := startWithPriorities(t, j)
		time.Sleep(time.Minute)
		j.wantOn(rank(5)[0])

		j.mu.Lock()
		j.failsOn = nil
		j.mu.Unlock()
		time.Sleep(6 * time.Minute)
		j.wantOn(first)
	})
}

func TestASingletonLeavesPreferredNodesThatItCrashes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		preferred := rank(5)[:2] // so it isn't enough that their priority doesn't count
		j := &job{t: t, priorities: map[int]int{preferred[0]: 1, preferred[1]: 1}}
		c := clustertest.Start(t, 5, clustertest.Options{Setup: j.setup})
		for range 60 {
			for _, i := range preferred {
				if j.runsOn(i) {
					c.Crash(i)
					time.Sleep(time.Second)
					c.Restart(i)
				}
			}
			time.Sleep(time.Second)
			if j.runsOn(rank(5)[2]) {
				return
			}
		}
		t.Error("the job has run only on the nodes that it crashes")
	})
}

// This follows the doc comment of Job.Priority.
func TestASingletonIsMovedByHand(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		j, r := &job{t: t, minMembers: 2, priorities: map[int]int{}}, rank(3)
		var withdraw [3]context.CancelFunc
		offer := func(ctx context.Context, n *clustertest.Node) {
			ctx, withdraw[n.Index] = context.WithCancel(ctx)
			j.setup(ctx, n)
			synctest.Wait()
		}
		c := clustertest.Start(t, 3, clustertest.Options{Setup: offer})
		time.Sleep(time.Second)
		j.wantOn(r[0])

		for i, to := range []int{r[2], r[1], r[0]} {
			withdraw[to]()
			j.priorities[to] = i + 1
			offer(t.Context(), c.Node(to))
			time.Sleep(time.Minute + time.Second)
			j.wantOn(to)
		}
		j.wantStarts(4)
		j.wantSmooth(time.Second)
	})
}
