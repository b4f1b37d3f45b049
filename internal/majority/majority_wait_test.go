package majority_test

import (
	"context"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/layer"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/members"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy"
)

func TestDeploysDoNotRestartTheWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 2, clustertest.Options{})
		c.PowerOff(0)
		ends := time.Now().Add(linkapi.SilenceWait)

		last := 1
		for ; time.Until(ends) > time.Minute; last++ {
			time.Sleep(40 * time.Second)
			testutil.Must(t, c.Add().WaitReady(t.Context()))
			testutil.Must(t, c.Stop(last))
		}

		time.Sleep(time.Until(ends))
		if st := c.Node(last).Status(); !st.InMinority || len(st.Missing) != 1 {
			t.Errorf("InMinority is %t and Missing is %v; want the node that the first survivor missed", st.InMinority, st.Missing)
		}
		time.Sleep(noticed)
		wantMajority(t, c, last)
	})
}

func TestHealingEndsAnInheritedWait(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 3, clustertest.Options{})
		c.Partition([]int{0}, []int{1}, []int{2})
		time.Sleep(noticed)
		addCutOff(c)
		time.Sleep(noticed)
		testutil.Must(t, c.Stop(0))
		time.Sleep(noticed)
		wantMajority(t, c)

		c.Heal()
		time.Sleep(5 * time.Second)
		wantMajority(t, c, 1, 2, 3)
	})
}

// A stall is an election that blocks the supervisor's loop after the next announcement, until the channel is closed.
type stall <-chan struct{}

func (s stall) Announced([]linkapi.Offer, error)                                { <-s }
func (stall) Step(*async.Clock, linkapi.Snapshot, members.Self) []linkapi.Offer { return nil }
func (stall) BeginStep()                                                        {}
func (stall) Confirm(context.Context)                                           {}
func (stall) BeginStop()                                                        {}
func (stall) Close()                                                            {}

func TestNoNodeFollowsAPeerThatHasNotCountedAgain(t *testing.T) {
	for name, fault := range map[string]func(t *testing.T, c *clustertest.Cluster){
		"its loop is stalled": func(t *testing.T, c *clustertest.Cluster) {
			t.Helper()
			layer.CoreOf(c.Node(1)).Members.Drive(stall(t.Context().Done()))
			go c.Node(1).SetReady(false) // makes it announce something
		},
		"it freezes just before it would notice": func(_ *testing.T, c *clustertest.Cluster) {
			time.AfterFunc(7900*time.Millisecond, func() { testnet.Of(c).Cut(ip(0), ip(1)) })
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, 5, clustertest.Options{})
				fault(t, c)
				c.Partition([]int{0, 1}, []int{2, 3, 4})

				time.Sleep(11 * time.Second)
				for range 30 {
					if c.Node(0).InMajority() {
						t.Fatal("a node on the smaller side is in the majority")
					}
					time.Sleep(time.Second)
				}
			})
		})
	}
}

func TestHealthChecksDoNotRestartTheWait(t *testing.T) {
	for _, healthy := range []time.Duration{4 * time.Minute, 10 * time.Minute} {
		synctest.Test(t, func(t *testing.T) {
			all, ends := hosts(0, 1), time.Now().Add(healthy)
			poll := strategy.Poller{Interval: time.Second, Lookup: func(context.Context, strategy.Discovery) strategy.Answer {
				if time.Now().Before(ends) {
					return strategy.Answer{Nodes: all, Serving: all, Complete: true}
				}
				return strategy.Answer{Nodes: all, Complete: true}
			}}
			c := clustertest.Start(t, 2, clustertest.Options{})
			testutil.Must(t, c.Node(1).SetTopology(cluster.Topology{Name: "clustertest", Strategy: poll}))
			c.PowerOff(0)

			time.Sleep(healthy + 55*time.Second)
			wantMajority(t, c)
			time.Sleep(5*time.Second + noticed)
			wantMajority(t, c, 1)
		})
	}
}

// By default, iptables rejects with ICMP "port unreachable". Linux ignores that on a connection, but fails a dial.
func TestHealthChecksCountBehindAFirewallThatRejects(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		all := []cluster.Node{"10.0.0.1", "10.0.0.2", "10.0.0.3"}
		poll := strategy.Poller{Interval: time.Second, Lookup: func(context.Context, strategy.Discovery) strategy.Answer {
			return strategy.Answer{Nodes: all, Serving: all, Complete: true}
		}}
		c := clustertest.Start(t, 3, clustertest.Options{})
		testutil.Must(t, c.Node(0).SetTopology(cluster.Topology{Name: "clustertest", Strategy: poll}))
		time.Sleep(noticed)

		c.Partition([]int{0}, []int{1, 2})
		time.Sleep(noticed)
		for _, other := range []int{1, 2} { // in this order, so that no dial gets through in between
			testnet.Of(c).Block(ip(0), ip(other), syscall.ECONNREFUSED)
			testnet.Of(c).Restore(ip(0), ip(other))
		}

		time.Sleep(2 * linkapi.SilenceWait)
		wantMajority(t, c, 1, 2)
	})
}
