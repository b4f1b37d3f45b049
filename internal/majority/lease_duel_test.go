package majority_test

import (
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/layer"
	"github.com/libcluster-go/cluster/internal/majority"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
)

// duelOf returns a function that asks for node i's duel against the present instance of node j, as a layer would: first to
// start the claim, and again a moment later.
func duelOf(c *clustertest.Cluster, i, j int) func() majority.Duel {
	own, rival := layer.CoreOf(c.Node(i)).Majority, c.Node(j).Members().Self().Instance
	return func() majority.Duel {
		own.Duel(rival)
		time.Sleep(2 * time.Second)
		return own.Duel(rival)
	}
}

func wantDuel(t *testing.T, duel func() majority.Duel, want majority.Duel) {
	t.Helper()
	if got := duel(); got != want {
		t.Errorf("the duel is %d, want %d", got, want)
	}
}

// cutWithResets makes the first two nodes take each other for crashed.
func cutWithResets(c *clustertest.Cluster) {
	testnet.Of(c).Block(ip(0), ip(1), syscall.ECONNREFUSED)
	testnet.Of(c).Reset(ip(0), ip(1))
	time.Sleep(3 * time.Second)
}

func TestTheSurvivorWinsItsDuel(t *testing.T) {
	for name, fail := range map[string]func(*clustertest.Cluster, int){
		"crash": (*clustertest.Cluster).Crash, "dead host": (*clustertest.Cluster).PowerOff,
	} {
		t.Run(name, func(t *testing.T) {
			for survivor := range 2 {
				synctest.Test(t, func(t *testing.T) {
					s := &store{}
					c := startWithLeases(t, &buffer{}, s, s)
					duel := duelOf(c, survivor, 1-survivor)
					wantDuel(t, duel, majority.DuelOpen)
					fail(c, 1-survivor)
					time.Sleep(noticed)
					wantDuel(t, duel, majority.DuelWon)
				})
			}
		})
	}
}

func TestOnlyOneNodeWinsAfterAReset(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &store{}
		c := startWithLeases(t, &buffer{}, s, s)
		winner, loser := duelOf(c, 1, 0), duelOf(c, 0, 1)
		cutWithResets(c)
		wantMajority(t, c, 0, 1)
		wantDuel(t, winner, majority.DuelWon)
		for range 20 {
			wantDuel(t, loser, majority.DuelOpen)
			time.Sleep(time.Minute)
		}

		c.PowerOff(1)
		time.Sleep(5*time.Minute + noticed)
		wantDuel(t, loser, majority.NoDuel)
	})
}

func TestAReconnectionBeginsANewDuel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &store{}
		c := startWithLeases(t, &buffer{}, s, s)
		first, second := duelOf(c, 0, 1), duelOf(c, 1, 0)
		for range 2 {
			cutWithResets(c)
			wantDuel(t, first, majority.DuelWon)
			wantDuel(t, second, majority.DuelOpen)
			c.Heal()
			time.Sleep(5 * time.Second)
			first, second = second, first
		}
	})
}

func TestADuelWaitsForTheStore(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := &store{}
		c := startWithLeases(t, &buffer{}, s, s)
		duel := duelOf(c, 0, 1)
		s.set([4]bool{}, [4]bool{0: true})
		c.Crash(1)
		for range 10 {
			time.Sleep(time.Minute)
			wantDuel(t, duel, majority.DuelOpen)
			wantMajority(t, c, 0)
		}
		s.set([4]bool{}, [4]bool{})
		wantDuel(t, duel, majority.NoDuel)
	})
}

func TestTheLeaseIsNoWitness(t *testing.T) {
	s := &store{}
	crash := func(c *clustertest.Cluster) { c.Crash(1) }
	for _, tt := range []struct {
		name   string
		stores []*store
		fault  func(*clustertest.Cluster)
	}{
		{"this node has none", []*store{nil, s}, crash},
		{"the peer has none", []*store{s, nil}, crash},
		{"the peer has another", []*store{s, {}}, crash},
		{"the peer has stopped", []*store{s, s}, func(c *clustertest.Cluster) { _ = c.Stop(1) }},
		{"the peer has restarted", []*store{s, s}, func(c *clustertest.Cluster) { c.Crash(1); c.Restart(1) }},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startWithLeases(t, &buffer{}, tt.stores...)
				duel := duelOf(c, 0, 1)
				tt.fault(c)
				time.Sleep(3 * time.Second)
				wantDuel(t, duel, majority.NoDuel)
			})
		})
	}
}
