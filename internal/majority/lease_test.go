package majority_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/harness"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/status"
)

// A store is a lease in memory. Each node has its own way to it.
type store struct {
	mu          sync.Mutex
	text        string
	blind, deaf [4]bool // the node's requests, or its replies, are lost
}

type way struct {
	*store

	node int
}

func (w way) Swap(_ context.Context, _, old, next string) (string, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.text == old && !w.blind[w.node] {
		w.text = next
	}
	if w.blind[w.node] || w.deaf[w.node] {
		return "", errors.New("no way")
	}
	return w.text, nil
}

func (s *store) set(blind, deaf [4]bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.blind, s.deaf = blind, deaf
}

// startWithLeases starts a node for each store, which may be nil.
func startWithLeases(t *testing.T, log *buffer, stores ...*store) *clustertest.Cluster {
	t.Helper()
	c := clustertest.Start(t, len(stores), clustertest.Options{PerNode: func(i int, o *clustertest.Options) {
		if o.Supervisor = log.options(); stores[i] != nil {
			o.Supervisor = append(o.Supervisor, cluster.WithLease(way{stores[i], i}))
		}
	}})
	time.Sleep(100 * time.Second) // between two renewals
	return c
}

func TestALeaseBreaksATieForGood(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &store{}
		c := startWithLeases(t, &buffer{}, s, s)
		s.set([4]bool{0: true}, [4]bool{1: true})
		c.Cut(0, 1)
		time.Sleep(noticed)
		wantMajority(t, c)

		s.set([4]bool{}, [4]bool{}) // the second node's claim has arrived, although it doesn't know that
		for range 360 {             // an hour
			time.Sleep(10 * time.Second)
			wantMajority(t, c, 1)
		}

		c.Heal()
		time.Sleep(noticed)
		c.PowerOff(1)
		time.Sleep(noticed)
		wantMajority(t, c, 0)
	})
}

func TestALeaseThatAnotherClusterRenewsIsReported(t *testing.T) {
	for name, isShared := range map[string]bool{"shared": true, "separate": false} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				f, stores := harness.NewFleet(t), []*store{{}, {}}
				if isShared {
					stores[1] = stores[0]
				}
				for i := range 4 {
					pair := listing(ip(i/2*2), ip(i/2*2+1))
					f.Start(ip(i), pair, harness.Release{Options: []cluster.Option{cluster.WithLease(way{stores[i/2], i})}})
				}
				time.Sleep(10 * time.Minute)

				reports := func(n *harness.Instance) bool {
					return strings.Contains(n.Logs.String(), "LIBCLUSTER_NAME") && n.Sup.Status().Lease == status.SourceFailing
				}
				if got := slices.ContainsFunc(f.Instances, reports); got != isShared {
					t.Errorf("a node reports a stranger: %t; want %t", got, isShared)
				}
			})
		})
	}
}

func TestAddressesBreakATieUnlessAllShareALease(t *testing.T) {
	for _, stores := range [][]*store{{nil, {}}, {{}, nil}, {{}, {}}} {
		synctest.Test(t, func(t *testing.T) {
			var log buffer
			c := startWithLeases(t, &log, stores...)
			time.Sleep(5 * time.Minute)
			if !strings.Contains(log.String(), "not all members share") {
				t.Errorf("no warning in:\n%s", log.String())
			}
			c.Cut(0, 1)
			time.Sleep(noticed)
			wantMajority(t, c, 0)
		})
	}
}

func TestALeaseThatNeverWorkedChangesNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var log buffer
		s := &store{blind: [4]bool{true, true}}
		c := startWithLeases(t, &log, s, s)
		if n := strings.Count(log.String(), "can't use the lease"); n != 2 {
			t.Errorf("%d warnings in:\n%s", n, log.String())
		}
		c.Cut(0, 1)
		time.Sleep(noticed)
		wantMajority(t, c, 0)
	})
}

func TestAWaitEndsWhenTheRenewalsDo(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &store{}
		c := startWithLeases(t, &buffer{}, s, s, s)
		c.Partition([]int{0}, []int{1, 2})
		time.Sleep(10 * time.Minute)
		wantMajority(t, c, 1, 2)

		// After an outage of the store, the smaller side reaches it first.
		s.set([4]bool{true, true, true}, [4]bool{})
		time.Sleep(10 * time.Minute)
		s.set([4]bool{false, true, true}, [4]bool{})
		time.Sleep(15 * time.Second)
		s.set([4]bool{}, [4]bool{})
		time.Sleep(time.Minute)
		wantMajority(t, c, 1, 2)

		c.PowerOff(1)
		c.PowerOff(2)
		time.Sleep(5*time.Minute + 2*noticed)
		wantMajority(t, c, 0)
	})
}

func TestARestartDoesNotEndTheWaitForALease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &store{}
		c := startWithLeases(t, &buffer{}, s, s, s)
		c.Partition([]int{0}, []int{1, 2})
		time.Sleep(time.Minute)
		c.Restart(0)
		time.Sleep(15 * time.Minute)
		wantMajority(t, c, 1, 2)
		c.Heal()
		time.Sleep(time.Minute)
		wantMajority(t, c, 0, 1, 2)
	})
}

func TestAPledgeBindsAReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &store{}
		c := startWithLeases(t, &buffer{}, s, s, nil)
		_ = c.Stop(2)
		time.Sleep(time.Minute)
		c.Partition([]int{0, 2}, []int{1})
		s.set([4]bool{0: true}, [4]bool{})
		c.Restart(2)
		time.Sleep(noticed)
		_ = c.Stop(0)
		time.Sleep(time.Minute)
		wantMajority(t, c, 1)
	})
}

func TestAZoneFollowsTheNodeThatWinsTheLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &store{}
		c := startWithLeases(t, &buffer{}, s, s, s, s)
		s.set([4]bool{3: true}, [4]bool{})
		c.PowerOff(0)
		c.PowerOff(1)
		time.Sleep(noticed)
		wantMajority(t, c, 2, 3)
	})
}

// The last node's count is outdated when the third comes over, and nobody objects once that one has left.
func TestAnOutnumberedNodeDoesNotClaimTheLeaseInATie(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &store{}
		c := startWithLeases(t, &buffer{}, s, s, s, s)
		c.Partition([]int{0, 1, 2}, []int{3})
		time.Sleep(time.Minute)
		c.Partition([]int{0, 1}, []int{2}, []int{3})
		time.Sleep(time.Minute)
		testnet.Of(c).Restore(ip(2), ip(3))
		time.Sleep(30 * time.Second)
		_ = c.Stop(2)
		time.Sleep(30 * time.Second)
		wantMajority(t, c, 0, 1)
	})
}

func TestADeployDoesNotRestartTheWaitForALease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &store{}
		c := clustertest.Start(t, 3, clustertest.Options{Supervisor: []cluster.Option{cluster.WithLease(way{s, 0})}})
		time.Sleep(time.Minute)
		c.PowerOff(0)
		c.PowerOff(1)
		time.Sleep(2 * time.Minute)
		c.Add()
		time.Sleep(time.Minute)
		_ = c.Stop(2)
		time.Sleep(2*time.Minute + 2*noticed)
		wantMajority(t, c, 3)
	})
}

func TestAReplacementInheritsTheLastRenewal(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &store{}
		c := startWithLeases(t, &buffer{}, s, s, s, s)
		_ = c.Stop(3)
		time.Sleep(time.Minute)
		c.Partition([]int{0, 1}, []int{2, 3})
		time.Sleep(4 * time.Minute)

		s.set([4]bool{true, true}, [4]bool{})
		c.Restart(3)
		time.Sleep(noticed)
		_ = c.Stop(2)
		time.Sleep(3 * time.Minute)
		wantMajority(t, c, 0, 1)
	})
}

func TestAPledgeOutlastsAReboot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &store{}
		c := startWithLeases(t, &buffer{}, s, s, s, s)
		s.set([4]bool{true, true}, [4]bool{})
		c.Partition([]int{0, 1}, []int{2, 3})
		time.Sleep(noticed)
		c.PowerOff(1)
		time.Sleep(noticed)
		c.Restart(1)
		time.Sleep(time.Minute)
		wantMajority(t, c, 2, 3)
	})
}

func TestALostClaimWinsNoLaterTie(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &store{}
		c := startWithLeases(t, &buffer{}, s, s)
		s.set([4]bool{1: true}, [4]bool{0: true})
		c.Cut(0, 1)
		time.Sleep(2 * noticed)
		c.Heal()
		s.set([4]bool{0: true}, [4]bool{})
		time.Sleep(time.Minute)

		s.set([4]bool{true, true}, [4]bool{})
		c.Cut(0, 1)
		time.Sleep(2 * noticed)
		s.set([4]bool{1: true}, [4]bool{})
		time.Sleep(2 * time.Second)
		s.set([4]bool{}, [4]bool{})
		time.Sleep(2 * time.Second)
		wantMajority(t, c, 0)
	})
}

func TestTheLastWriterDoesNotClaimAsTheStoreReturns(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &store{}
		c := startWithLeases(t, &buffer{}, s, s, s)
		s.set([4]bool{false, true, true}, [4]bool{})
		time.Sleep(2 * time.Minute)
		s.set([4]bool{true, true, true}, [4]bool{})
		c.Partition([]int{0}, []int{1, 2})
		time.Sleep(10 * time.Minute)
		s.set([4]bool{}, [4]bool{})
		time.Sleep(10 * time.Minute)
		wantMajority(t, c, 1, 2)
	})
}

func TestAPledgeOutlastsARebootBeforeThePartitionIsNoticed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &store{}
		c := startWithLeases(t, &buffer{}, s, s, s, s)
		s.set([4]bool{true, true}, [4]bool{})
		c.Partition([]int{0, 1}, []int{2, 3})
		c.Crash(1)
		time.Sleep(time.Second)
		c.Restart(1)
		time.Sleep(time.Minute)
		wantMajority(t, c, 2, 3)
	})
}
