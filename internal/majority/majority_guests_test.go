package majority_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
)

func TestMajorityWithNodesThatWarmUp(t *testing.T) {
	tests := []struct {
		name  string
		ready int // how many of the three first nodes are ready from the start; all other nodes warm up
		fault func(c *clustertest.Cluster)
		want  []int
	}{
		{name: "one becomes ready before the partition is noticed", ready: 3, want: []int{1, 2}, fault: func(c *clustertest.Cluster) {
			c.Add()
			time.Sleep(noticed)
			c.Partition([]int{0, 3}, []int{1, 2})
			time.Sleep(2 * time.Second)
			c.Node(3).SetReady(true)
		}},
		{name: "one votes as soon as it's ready", ready: 3, want: []int{0, 3}, fault: func(c *clustertest.Cluster) {
			c.Add()
			time.Sleep(noticed)
			c.Node(3).SetReady(true)
			time.Sleep(100 * time.Millisecond)
			c.Partition([]int{0, 3}, []int{1, 2})
		}},
		{name: "one replaces the small side", ready: 3, want: []int{1, 2}, fault: func(c *clustertest.Cluster) {
			c.Partition([]int{0}, []int{1, 2})
			time.Sleep(noticed)
			addCutOff(c)
			time.Sleep(noticed)
			_ = c.Stop(0)
			c.Node(3).SetReady(true)
		}},
		{name: "a new node finds only one that's cut off", ready: 3, want: []int{0, 1, 2}, fault: func(c *clustertest.Cluster) {
			c.Add()
			time.Sleep(noticed)
			c.Partition([]int{0, 1, 2}, []int{3})
			time.Sleep(noticed)
			testnet.Of(c).Cut(ip(4), ip(0))
			addCutOff(c)
			time.Sleep(noticed)
			c.Node(3).SetReady(true)
			c.Node(4).SetReady(true)
		}},
		{name: "all of them are warming up", fault: func(c *clustertest.Cluster) {
			c.Partition([]int{0}, []int{1, 2})
			time.Sleep(noticed)
			for _, n := range c.Running() {
				n.SetReady(true)
			}
		}},
		{name: "all are warming up, and one crashes", want: []int{1, 2}, fault: func(c *clustertest.Cluster) { c.Crash(0) }},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, 3, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
					n.SetReady(n.Index < tt.ready)
				}})
				time.Sleep(noticed)
				tt.fault(c)
				time.Sleep(time.Minute)
				wantMajority(t, c, tt.want...)

				c.Heal()
				time.Sleep(noticed)
				for _, n := range c.Running() {
					if st := n.Status(); !n.InMajority() || len(st.Missing) > 0 {
						t.Errorf("after the repair, node %d isn't in the majority, or misses %v", n.Index, st.Missing)
					}
				}
			})
		})
	}
}
