package majority_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy"
)

// wantMajority checks that exactly these running nodes are in the majority.
func wantMajority(t *testing.T, c *clustertest.Cluster, want ...int) {
	t.Helper()
	var got []int
	for _, n := range c.Running() {
		if n.InMajority() {
			got = append(got, n.Index)
		}
	}
	if !slices.Equal(got, want) {
		t.Errorf("the nodes %v are in the majority, want %v", got, want)
	}
}

func ip(i int) string { return fmt.Sprint("10.0.0.", i+1) }

// addCutOff adds a node that can't reach the nodes 1 and 2, not even for a moment.
func addCutOff(c *clustertest.Cluster) {
	next := ip(len(c.Running())) // no node has stopped yet
	testnet.Of(c).Cut(next, ip(1))
	testnet.Of(c).Cut(next, ip(2))
	c.Add()
}

func TestMajority(t *testing.T) {
	tests := []struct {
		name  string
		nodes int
		fault func(c *clustertest.Cluster)
		want  []int
	}{
		{name: "a single node", nodes: 1, fault: func(*clustertest.Cluster) {}, want: []int{0}},
		{name: "one is cut off", nodes: 3, want: []int{1, 2}, fault: func(c *clustertest.Cluster) {
			c.Partition([]int{0}, []int{1, 2})
		}},
		{name: "the lowest address breaks a tie", nodes: 4, want: []int{0, 3}, fault: func(c *clustertest.Cluster) {
			c.Partition([]int{0, 3}, []int{1, 2})
		}},
		{name: "three sides", nodes: 5, fault: func(c *clustertest.Cluster) {
			c.Partition([]int{0, 1}, []int{2, 3}, []int{4})
		}},
		{name: "one broken connection", nodes: 3, want: []int{0, 1, 2}, fault: func(c *clustertest.Cluster) { c.Cut(0, 1) }},
		{name: "the only node between two others stops", nodes: 3, want: []int{1}, fault: func(c *clustertest.Cluster) {
			c.Cut(1, 2)
			time.Sleep(time.Minute)
			_ = c.Stop(0)
		}},
		{name: "the only node between two others crashes", nodes: 3, want: []int{1}, fault: func(c *clustertest.Cluster) {
			c.Cut(1, 2)
			time.Sleep(12 * time.Second)
			c.Crash(0)
		}},
		{name: "crashed nodes don't count", nodes: 3, want: []int{2}, fault: func(c *clustertest.Cluster) {
			c.Crash(0)
			c.Crash(1)
		}},
		{name: "stopped nodes don't count", nodes: 3, want: []int{2}, fault: func(c *clustertest.Cluster) {
			_, _ = c.Stop(0), c.Stop(1)
		}},
		{name: "a draining node counts for neither side", nodes: 3, want: []int{0}, fault: func(c *clustertest.Cluster) {
			_ = c.Node(2).Drain(context.Background())
			c.Partition([]int{0}, []int{1, 2})
		}},
		{name: "a firewall that rejects dials kills nobody", nodes: 3, want: []int{1, 2}, fault: func(c *clustertest.Cluster) {
			c.Partition([]int{0}, []int{1, 2})
			testnet.Of(c).Block(ip(0), ip(1), syscall.ECONNREFUSED)
			testnet.Of(c).Block(ip(0), ip(2), syscall.ECONNREFUSED)
		}},
		{name: "a crashed node's address needn't answer", nodes: 2, want: []int{1}, fault: func(c *clustertest.Cluster) {
			testnet.Of(c).Block(ip(0), ip(1), nil)
			c.Crash(0)
		}},
		{name: "the quorum shrinks", nodes: 5, want: []int{3}, fault: func(c *clustertest.Cluster) {
			for _, i := range []int{0, 1, 2, 4} {
				c.PowerOff(i)
				time.Sleep(noticed)
			}
		}},
		{name: "a rebooted host keeps its vote", nodes: 3, want: []int{1, 2}, fault: func(c *clustertest.Cluster) {
			c.PowerOff(0)
			c.PowerOff(1)
			time.Sleep(2 * time.Minute)
			c.Restart(1)
		}},
		{name: "new nodes don't help the small side", nodes: 3, want: []int{1, 2}, fault: func(c *clustertest.Cluster) {
			c.Partition([]int{0}, []int{1, 2})
			for range 3 {
				addCutOff(c)
				time.Sleep(6 * time.Second)
			}
		}},
		{name: "a host dies during a deploy", nodes: 3, want: []int{3, 4}, fault: func(c *clustertest.Cluster) {
			c.PowerOff(0)
			for _, old := range []int{1, 2} {
				c.Add()
				time.Sleep(6 * time.Second)
				_ = c.Stop(old)
			}
		}},
		{name: "the survivor of a pair doesn't wait forever", nodes: 2, want: []int{1}, fault: func(c *clustertest.Cluster) {
			c.PowerOff(0)
			time.Sleep(5 * time.Minute)
		}},
		{name: "a host dies just before another node stops", nodes: 3, want: []int{2}, fault: func(c *clustertest.Cluster) {
			c.PowerOff(0)
			time.Sleep(5 * time.Second)
			_ = c.Stop(1)
		}},
		{name: "a joining node's last report isn't agreement", nodes: 2, want: []int{1, 2}, fault: func(c *clustertest.Cluster) {
			time.Sleep(15*time.Second + 200*time.Millisecond)
			testnet.Of(c).Cut(ip(1), ip(2))
			c.Add()
			time.Sleep(500 * time.Millisecond)
			c.Heal()
			c.Partition([]int{0}, []int{1, 2})
		}},
		{name: "a quick deploy doesn't help the small side", nodes: 3, want: []int{1, 2}, fault: func(c *clustertest.Cluster) {
			c.Partition([]int{0}, []int{1, 2})
			addCutOff(c)
			time.Sleep(6 * time.Second)
			_ = c.Stop(0)
		}},
		{name: "a deploy doesn't help the small side", nodes: 3, want: []int{1, 2}, fault: func(c *clustertest.Cluster) {
			c.Partition([]int{0}, []int{1, 2})
			time.Sleep(noticed)
			addCutOff(c)
			addCutOff(c)
			time.Sleep(noticed)
			_ = c.Stop(0)
		}},
		{name: "a side that regains the majority still counts who left it", nodes: 5, want: []int{2}, fault: func(c *clustertest.Cluster) {
			c.PowerOff(0)
			c.PowerOff(1)
			c.Partition([]int{2}, []int{3, 4})
			testnet.Of(c).Cut(ip(5), ip(2))
			c.Add() // it never learns that node 2 has a vote, so it objects until it crashes
			time.Sleep(2 * noticed)
			c.Heal()
			time.Sleep(noticed)
			_, _ = c.Stop(3), c.Stop(4)
			time.Sleep(time.Minute)
			c.Crash(5)
		}},
		{name: "outdated counts don't make a second majority", nodes: 5, want: []int{0, 1}, fault: func(c *clustertest.Cluster) {
			c.Partition([]int{0, 1, 2}, []int{3, 4})
			time.Sleep(time.Minute)
			c.Partition([]int{0, 1}, []int{2})
			time.Sleep(noticed)
			testnet.Of(c).Restore(ip(2), ip(3))
			testnet.Of(c).Restore(ip(2), ip(4))
		}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, tt.nodes, clustertest.Options{})
				tt.fault(c)
				time.Sleep(time.Minute)
				wantMajority(t, c, tt.want...)

				c.Heal()
				time.Sleep(time.Minute)
				for _, n := range c.Running() {
					if st := n.Status(); !n.InMajority() || st.InMinority || len(st.Missing) > 0 {
						t.Errorf("after the repair, node %d is in a minority, or misses %v", n.Index, st.Missing)
					}
				}
			})
		})
	}
}

// The old nodes stop before they notice, so the new ones can't tell a dead host from one that only they can't reach.
func TestNewNodesWaitForAHostThatDiesAsTheyReplaceAllOthers(t *testing.T) {
	for name, fault := range map[string]func(c *clustertest.Cluster){
		"it's dead": func(c *clustertest.Cluster) { c.PowerOff(2) },
		"it's running": func(c *clustertest.Cluster) {
			testnet.Of(c).Cut(ip(2), ip(3))
			testnet.Of(c).Cut(ip(2), ip(4))
		},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, 3, clustertest.Options{})
				fault(c)
				added := []*clustertest.Node{c.Add(), c.Add()}
				time.Sleep(6 * time.Second)
				_, _ = c.Stop(0), c.Stop(1)

				for _, want := range []bool{false, true} {
					time.Sleep(3 * time.Minute)
					for _, n := range added {
						if n.InMajority() != want {
							t.Errorf("node %d is in the majority: %t, want %t", n.Index, !want, want)
						}
					}
				}
			})
		})
	}
}

func TestOneOffJobsDoNotCount(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 1, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
			n.SetReady(n.Index == 0)
		}})
		c.Add()
		c.Add()
		time.Sleep(time.Minute)
		c.PowerOff(1)
		c.PowerOff(2)
		time.Sleep(time.Minute)
		wantMajority(t, c, 0)
	})
}

func TestHalfOfTheNodesBelieveSilenceAfterFiveMinutes(t *testing.T) {
	all := hosts(0, 1)
	tests := []struct {
		name  string
		after strategy.Answer
		want  []int
	}{
		{name: "the host stays listed", after: strategy.Answer{Nodes: all, Complete: true}, want: []int{1}},
		{name: "it is delisted", after: strategy.Answer{Nodes: all[1:], Complete: true}, want: []int{1}},
		{name: "discovery fails", after: strategy.Answer{Err: errors.ErrUnsupported}, want: []int{1}},
		{name: "it is healthy", after: strategy.Answer{Nodes: all, Serving: all, Complete: true}},
	}
	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var changed atomic.Bool
				var log buffer
				poll := strategy.Poller{Interval: time.Second, Lookup: func(context.Context, strategy.Discovery) strategy.Answer {
					if changed.Load() {
						return tt.after
					}
					return strategy.Answer{Nodes: all, Complete: true}
				}}
				setup := func(_ context.Context, n *clustertest.Node) {
					if n.Index == 1 {
						testutil.Must(t, n.SetTopology(cluster.Topology{Name: "clustertest", Strategy: poll}))
					}
				}
				c := clustertest.Start(t, 2, clustertest.Options{Supervisor: log.options(), Setup: setup})

				c.PowerOff(0)
				changed.Store(true)
				time.Sleep(5 * time.Minute)
				if st := c.Node(1).Status(); !st.InMinority || len(st.Missing) != 1 || !strings.Contains(log.String(), "missing=") {
					t.Errorf("InMinority is %t and Missing is %v; the log is:\n%s", st.InMinority, st.Missing, log.String())
				}

				time.Sleep(noticed)
				wantMajority(t, c, tt.want...)
			})
		})
	}
}

func TestNodeThatHasOutwaitedSilenceHasTheMajority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 2, clustertest.Options{})
		c.Crash(0)
		c.PowerOff(1)
		c.Restart(0)
		time.Sleep(5 * time.Minute)
		wantMajority(t, c)
		time.Sleep(20 * time.Second)
		wantMajority(t, c, 0)
	})
}

// The only peer that the new node reaches at first is shutting down, so the member that it can't dial would outvote it.
func TestOneFailedDialDoesNotPutANewNodeInTheMinority(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 2, clustertest.Options{})
		c.WaitConverged()
		testutil.Must(t, c.Node(1).Drain(t.Context()))

		testnet.Of(c).Block(ip(2), ip(0), syscall.ECONNRESET)
		testnet.Of(c).Block(ip(0), ip(2), syscall.ECONNRESET)
		time.AfterFunc(200*time.Millisecond, c.Heal)
		added := c.Add()
		testutil.Must(t, added.WaitReady(t.Context()))
		if !added.InMajority() {
			t.Error("the new node is ready, but not in the majority")
		}
	})
}

// Nodes 1 and 2 know each other only through node 0, and no node has a vote yet.
func TestAGuestThatWasOnlyHeardOfIsMissed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 1, clustertest.Options{Setup: holdBack})
		testnet.Of(c).Cut(ip(1), ip(2))
		for range 2 {
			time.Sleep(15 * time.Second)
			c.Add()
		}
		time.Sleep(30 * time.Second)
		testutil.Must(t, c.Stop(0))

		c.Node(1).SetReady(true)
		c.Node(2).SetReady(true)
		time.Sleep(30 * time.Second)
		wantMajority(t, c)
	})
}

// Node 0 gives up first. When node 1's next packet gets through, the answer must not be a reset.
func TestPacketLossIsNoCrash(t *testing.T) {
	for gap := time.Duration(0); gap < 2*time.Second; gap += 250 * time.Millisecond {
		synctest.Test(t, func(t *testing.T) {
			c := clustertest.Start(t, 2, clustertest.Options{})
			time.Sleep(noticed)
			network, low, high := testnet.Of(c), []string{ip(0)}, []string{ip(1)}
			network.SetMaxBackoff(2 * time.Second)
			network.Block(ip(0), ip(1), nil) // a handshake needs too many packets
			lose := func(out, in bool, d time.Duration) {
				network.SetLosses(low, high, out, in)
				time.Sleep(d)
			}

			lose(true, true, 6*time.Second)
			lose(false, true, 3*time.Second)
			lose(true, true, 3*time.Second+gap)
			lose(false, false, time.Minute)
			wantMajority(t, c, 0)
		})
	}
}
