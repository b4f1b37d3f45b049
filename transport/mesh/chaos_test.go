package mesh_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/inside"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// chaosHosts is the number of hosts in a chaosCluster. Each lists all the others.
const chaosHosts = 4

// A chaosCluster suffers random faults: hosts restart, links are cut, and a name resolves to
// changing subsets. No source drops a node, so no node may be disconnected.
type chaosCluster struct {
	t     *testing.T
	r     *rand.Rand
	net   fakeNet
	hosts [chaosHosts]chaosHost
	began time.Time
	log   []string
}

type chaosHost struct {
	topologies []cluster.Topology
	zone       *zone
	sup        *cluster.Supervisor
	events     <-chan cluster.Event
}

// No fault makes a supervisor disconnect a wanted node, and in the end all are linked.
func TestWantedNodesAreNeverDisconnected(t *testing.T) {
	t.Parallel()
	for seed := range uint64(mesh.Rounds(30)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				c := &chaosCluster{t: t, r: rand.New(rand.NewPCG(seed, 0)), net: newFakeNet(), began: time.Now()}
				c.run()
				if t.Failed() {
					for _, line := range c.log {
						t.Log(line)
					}
				}
			})
		})
	}
}

func (c *chaosCluster) run() {
	for i := range c.hosts {
		c.hosts[i] = chaosHost{topologies: c.topologies(), zone: &zone{hosts: []int{0, 1, 2, 3}}}
		c.start(i)
	}
	for range 40 {
		time.Sleep(time.Duration(c.r.ExpFloat64() * float64(3*time.Second)))
		c.injectFault(c.r.IntN(chaosHosts))
	}

	c.note("the faults end")
	c.net.Heal()
	for i := range c.hosts {
		c.hosts[i].zone.set(0, 1, 2, 3)
	}
	time.Sleep(2 * time.Minute)
	for i := range c.hosts {
		if n := linked(c.hosts[i].sup); len(n) != chaosHosts-1 {
			c.t.Errorf("in the end, host %d is linked with %v, want all other hosts", i, n)
		}
	}

	for i := range c.hosts {
		c.stop(i)
	}
}

// topologies lists all hosts by name, by address or both, at random.
func (c *chaosCluster) topologies() []cluster.Topology {
	byName := topology("name", "web:4370")
	byAddress := topology("addresses", string(node(0)), string(node(1)), string(node(2)), string(node(3)))
	return [][]cluster.Topology{{byName}, {byAddress}, {byName, byAddress}}[c.r.IntN(3)]
}

func (c *chaosCluster) injectFault(i int) {
	switch h := &c.hosts[i]; c.r.IntN(5) {
	case 0:
		c.note("host %d is restarted", i)
		c.stop(i)
		time.Sleep(time.Duration(c.r.IntN(3000)) * time.Millisecond)
		c.start(i)
	case 1:
		some := slices.DeleteFunc([]int{0, 1, 2, 3}, func(int) bool { return c.r.IntN(2) == 0 })
		c.note("on host %d, the name resolves to %v", i, some)
		h.zone.set(some...)
	case 2:
		other := (i + 1 + c.r.IntN(chaosHosts-1)) % chaosHosts
		c.note("the network between hosts %d and %d is cut", i, other)
		c.net.Cut(i, other)
	case 3:
		c.note("the network heals")
		c.net.Heal()
	case 4:
		c.note("Set on host %d", i)
		set(c.t, h.sup, h.topologies...)
	}
}

func (c *chaosCluster) start(i int) {
	h := &c.hosts[i]
	h.sup = supervise(c.t, c.net, i, h.zone, h.topologies...)
	h.events = h.sup.Events(c.t.Context())
}

// stop stops a host, and checks that it never removed a peer.
func (c *chaosCluster) stop(i int) {
	h := &c.hosts[i]
	h.sup.Stop()
	if err := inside.Stop(h.sup); err != nil {
		c.t.Error(err)
	}

	for e := range h.events {
		if e.Kind == cluster.NodeDisconnected && e.Cause == cluster.CauseDisconnected {
			c.t.Errorf("host %d removed a peer within the first %s: %+v", i, time.Since(c.began), e)
		}
	}
}

func (c *chaosCluster) note(format string, args ...any) {
	c.log = append(c.log, fmt.Sprintf("%s ", time.Since(c.began))+fmt.Sprintf(format, args...))
}
