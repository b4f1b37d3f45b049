// These tests run the code of the Examples with faults. An Example that is alone in its file is shown with the whole
// file, so its tests can't stand beside it.

package cluster_test

import (
	"context"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/strategy/strategytest"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// A faultyCatalogue is a Catalogue that can fail or freeze.
type faultyCatalogue struct {
	nodes        atomic.Pointer[[]cluster.Node]
	down, frozen atomic.Bool
}

func (c *faultyCatalogue) set(nodes ...cluster.Node) { c.nodes.Store(&nodes) }

func (c *faultyCatalogue) List(ctx context.Context) ([]cluster.Node, error) {
	if c.down.Load() {
		return nil, net.ErrClosed
	}
	if c.frozen.Load() {
		<-ctx.Done()
		return nil, ctx.Err()
	}
	return *c.nodes.Load(), nil
}

func (c *faultyCatalogue) Watch(ctx context.Context, changed func()) error {
	for last := c.nodes.Load(); ctx.Err() == nil; time.Sleep(100 * time.Millisecond) {
		if c.down.Load() {
			return net.ErrClosed
		}
		if now := c.nodes.Load(); now != last {
			last = now
			changed()
		}
	}
	return nil
}

func TestExampleStrategyFollowsTheContract(t *testing.T) {
	newSource := func(_ testing.TB, nodes ...cluster.Node) strategytest.Source {
		c := new(faultyCatalogue)
		c.set(nodes...)
		return strategytest.Source{Strategy: CatalogueStrategy{c}, Set: c.set, Faults: map[string]strategytest.Fault{
			"down":   {Break: func() { c.down.Store(true) }, Mend: func() { c.down.Store(false) }},
			"frozen": {Break: func() { c.frozen.Store(true) }, Mend: func() { c.frozen.Store(false) }},
		}}
	}
	strategytest.Test(t, strategytest.Harness{New: newSource, Bubble: true})
}

// A mutedConn loses what is written to it while muted is set.
type mutedConn struct {
	net.Conn

	muted *atomic.Bool
}

func (c mutedConn) Write(b []byte) (int, error) {
	if c.muted.Load() {
		return len(b), nil
	}
	return c.Conn.Write(b)
}

func TestExampleTopologyDropsAFrozenNodeOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		frozen := map[string]*atomic.Bool{"a:7": {}, "b:7": {}}
		pool := &EchoPool{Dial: func(ctx context.Context, network, addr string) (net.Conn, error) {
			conn, err := dialEcho(ctx, network, addr)
			return mutedConn{conn, frozen[addr]}, err
		}}
		defer pool.Close()
		sup, err := cluster.Start([]cluster.Topology{{
			Name: "echo", Strategy: static.Strategy{Hosts: []string{"a:7", "b:7"}},
			Connect: pool.Connect, Disconnect: pool.Disconnect, ListNodes: pool.ListNodes,
		}}, noLog())
		testutil.Must(t, err)
		defer sup.Stop()
		time.Sleep(time.Second)

		for _, want := range []cluster.EventKind{cluster.NodeDisconnected, cluster.NodeConnected} {
			events := sup.Events(testutil.Within(t, time.Minute))
			frozen["b:7"].Store(want == cluster.NodeDisconnected)
			var got []cluster.Event
			for e := range events {
				if e.Kind == cluster.NodeDisconnected || e.Kind == cluster.NodeConnected {
					got = append(got, e)
				}
			}
			if len(got) != 1 || got[0].Kind != want || got[0].Node != "b:7" {
				t.Errorf("got %v, want only %v for b:7", got, want)
			}
		}
	})
}

func TestExampleWorkersGivesUpOnACutLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := clustertest.NewNetwork(t)
		all := static.Strategy{Hosts: []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}}
		topologies := []cluster.Topology{{Name: "web", Strategy: all}}
		start := func(ip, role string) *cluster.Supervisor {
			config := network.Host(ip, mesh.Config{})
			sup, err := cluster.Start(topologies, cluster.WithMesh(config), cluster.WithRoles(role), noLog())
			testutil.Must(t, err)
			t.Cleanup(sup.Stop)
			return sup
		}
		caller := start("10.0.0.1", "web")
		start("10.0.0.2", "web") // it keeps the worker a member
		testutil.Must(t, buyMethod().Serve(start("10.0.0.3", "worker"), sell))
		time.Sleep(time.Minute)
		network.Cut("10.0.0.1", "10.0.0.3")
		time.Sleep(time.Minute)

		ctx := testutil.Within(t, time.Minute)
		_, err := buy(ctx, caller, Order{Item: "tea"})
		testutil.WantError(t, err, context.DeadlineExceeded)
		if ctx.Err() != nil {
			t.Error("the call has no deadline of its own")
		}
	})
}
