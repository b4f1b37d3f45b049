package majority_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy"
)

func TestAnObjectionOutlivesItsNode(t *testing.T) {
	for name, end := range map[string]func(*clustertest.Cluster){
		"stop":  func(c *clustertest.Cluster) { _ = c.Stop(1) },
		"crash": func(c *clustertest.Cluster) { c.Crash(1) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, 3, clustertest.Options{})
				c.Partition([]int{0, 1}, []int{2})
				time.Sleep(time.Minute)
				c.Partition([]int{0}, []int{1}, []int{2})
				time.Sleep(time.Minute)
				testnet.Of(c).Restore(ip(1), ip(2)) // the last node still counts all three
				time.Sleep(30 * time.Second)

				end(c)
				time.Sleep(time.Minute)
				wantMajority(t, c, 0)

				c.Heal()
				time.Sleep(5 * time.Second)
				wantMajority(t, c, 0, 2)
			})
		})
	}
}

// Each new process connects while a third node still reports its predecessor.
func TestAnObjectionOutlivesQuickRestarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 7, clustertest.Options{})
		time.Sleep(30 * time.Second)
		c.Partition([]int{0, 1, 2, 3}, []int{4, 5, 6})
		time.Sleep(time.Minute)
		for i := 4; i < 7; i++ {
			testutil.Must(t, c.Stop(i))
			c.Restart(i)
			time.Sleep(30 * time.Second)
		}
		wantMajority(t, c, 0, 1, 2, 3)
	})
}

// The old process had no objection, so the new one keeps the vote of its address.
func TestAQuickRestartAfterAHostsDeathPausesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 3, clustertest.Options{})
		c.Delay(time.Millisecond)
		time.Sleep(30 * time.Second)
		c.PowerOff(0)
		time.Sleep(time.Second)
		c.Crash(2)
		time.Sleep(100 * time.Millisecond)
		c.Restart(2)
		time.Sleep(30 * time.Second)
		wantMajority(t, c, 1, 2)
	})
}

// A node that agrees with an objection learns nothing from it, so it keeps its votes.
func TestAStopOnTheSmallerSideCostsNoVote(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 4, clustertest.Options{})
		c.PowerOff(0)
		c.PowerOff(1)
		time.Sleep(time.Minute)
		testutil.Must(t, c.Stop(3))
		c.Restart(1)
		time.Sleep(30 * time.Second)
		wantMajority(t, c, 1, 2)
	})
}

// The new node has seen nodes 2, 4 and then 0 hold the majority, so it wins its count. Only node 0 knows better.
func TestANewNodeHeedsTheObjectionOfAVoter(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 5, clustertest.Options{})
		c.Delay(time.Millisecond)
		time.Sleep(20 * time.Second)
		c.Partition([]int{0, 1, 3}, []int{2, 4})
		time.Sleep(time.Second)
		c.Partition([]int{0, 1, 3}, []int{2, 4, c.Add().Index})
		time.Sleep(time.Minute)

		c.Heal()
		c.Partition([]int{1, 3}, []int{0, 2, 4, 5})
		time.Sleep(time.Minute)
		wantMajority(t, c, 1, 3)
	})
}

func TestTheWarningAboutTheMajorityIsShort(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log buffer
		c := clustertest.Start(t, 9, clustertest.Options{Supervisor: log.options()})
		c.Partition([]int{0}, []int{1, 2, 3, 4, 5, 6, 7, 8})
		time.Sleep(2 * noticed)

		if !testutil.Has(log.String(), "not in the majority … 10.0.0.2:4370 … more=6") {
			t.Errorf("no warning in:\n%s", log.String())
		}
		for line := range strings.Lines(log.String()) {
			if len(line) > 250 && strings.Contains(line, "not in the majority") {
				t.Errorf("%d characters: %s", len(line), line)
			}
		}
	})
}

func TestTheWarningNamesNoTimeWhileTheMissingAreHealthy(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log buffer
		all := []cluster.Node{"10.0.0.1", "10.0.0.2", "10.0.0.3"}
		poll := strategy.Poller{Interval: time.Second, Lookup: func(context.Context, strategy.Discovery) strategy.Answer {
			return strategy.Answer{Nodes: all, Serving: all, Complete: true}
		}}
		c := clustertest.Start(t, 3, clustertest.Options{Supervisor: log.options()})
		testutil.Must(t, c.Node(0).SetTopology(cluster.Topology{Name: "clustertest", Strategy: poll}))
		c.Partition([]int{0}, []int{1, 2})
		time.Sleep(2 * noticed)
		if !testutil.Has(log.String(), "not in the majority … until they return") {
			t.Errorf("the log is:\n%s", log.String())
		}
	})
}

func TestANodeThatHasLeftDoesNotProlongTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := hosts(0, 1, 2, 3)
		stale := strategy.Poller{Interval: time.Second, Lookup: func(context.Context, strategy.Discovery) strategy.Answer {
			return strategy.Answer{Nodes: all, Serving: all[2:], Complete: true}
		}}
		c := clustertest.Start(t, 4, clustertest.Options{})
		testutil.Must(t, c.Node(3).SetTopology(cluster.Topology{Name: "clustertest", Strategy: stale}))
		time.Sleep(noticed)
		for i := range 2 {
			c.PowerOff(i)
		}
		time.Sleep(time.Minute)
		testutil.Must(t, c.Stop(2))

		if time.Sleep(4*time.Minute + noticed); !c.Node(3).InMajority() {
			t.Error("the last node is still waiting")
		}
	})
}
