// This is the code and the advice of docs/extending.md. strategies_test.go runs its strategies through strategytest.

package guides_test

import (
	"context"
	"fmt"
	"io"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	. "github.com/libcluster-go/cluster/internal/testkit/harness"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/strategy/dns"
	"github.com/libcluster-go/cluster/strategy/hostsfile"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
)

type host struct{ IP string }

// hostsOf presents a store as an inventory of hosts.
type hostsOf struct{ store *expiringStore }

func (h hostsOf) Hosts(ctx context.Context, _ string) (hosts []host, _ error) {
	nodes, err := h.store.List(ctx)
	for _, n := range nodes {
		hosts = append(hosts, host{IP: string(n)})
	}
	return hosts, err
}

func pollHosts(inventory hostsOf) cluster.Strategy {
	nodes := cluster.Poll(5*time.Second, func(ctx context.Context, self cluster.Node) ([]cluster.Node, error) {
		hosts, err := inventory.Hosts(ctx, "web")
		if err != nil {
			return nil, err // the cluster keeps using the previous list
		}
		var found []cluster.Node
		for _, host := range hosts {
			found = append(found, cluster.Node(host.IP))
		}
		return found, nil
	})
	return nodes
}

func pollHealthy(catalog *expiringStore) cluster.Strategy {
	nodes := strategy.Poller{
		Interval: 5 * time.Second,
		Lookup: func(ctx context.Context, _ cluster.Discovery) cluster.Answer {
			found, err := catalog.HealthyNodes(ctx, "web")
			return cluster.Answer{Nodes: found, Err: err, HidesUnready: true}
		},
	}
	return nodes
}

// One of two running nodes fails its health check for two minutes.
func TestHidesUnreadyKeepsAnUnhealthyNode(t *testing.T) {
	for hidesUnready, want := range map[bool]int{true: 2, false: 1} {
		withFleet(t, func(f *fleet) {
			catalog := &expiringStore{listed: []cluster.Node{"10.0.0.1", "10.0.0.2"}}
			if f.Strategy = pollHosts(hostsOf{catalog}); hidesUnready {
				f.Strategy = pollHealthy(catalog)
			}
			first := f.ScaleUp(2, Release{})[0]

			catalog.set("10.0.0.1")
			time.Sleep(2 * time.Minute)
			if got := first.Sup.Members().Len(); got != want {
				f.Errorf("got %d members, want %d; HidesUnready is %t", got, want, hidesUnready)
			}
		})
	}
}

func TestRegistrationsReturnAfterAnOutage(t *testing.T) {
	withFleet(t, func(f *fleet) {
		store := &expiringStore{}
		f.Strategy = registered{store}
		f.ScaleUp(3, Release{Expect: 2})
		f.fill()

		store.down.Store(true)
		time.Sleep(5 * time.Minute) // all entries expire
		store.down.Store(false)
		f.ScaleUp(1, Release{Expect: 2})
		time.Sleep(time.Minute)
		f.wantNoHarm()
	})
}

func loggingTopology(nodes cluster.Strategy, slog *slog.Logger) cluster.Topology {
	topology := cluster.Topology{
		Name:     "web",
		Strategy: nodes,
		Connect: func(ctx context.Context, n cluster.Node) error {
			slog.Info("dialing", "node", n)
			return mesh.FromContext(ctx).Connect(ctx, n)
		},
	}
	return topology
}

func TestWrappingConnect(t *testing.T) {
	var log testutil.Buffer
	logger, nodes := slog.New(slog.NewTextHandler(&log, nil)), static.Strategy{Hosts: []string{"10.0.0.1"}}
	neverDials := func(context.Context, cluster.Node) error { return nil }

	for _, tt := range []struct {
		topology cluster.Topology
		joins    bool
	}{
		{loggingTopology(nodes, logger), true},
		{cluster.Topology{Name: "web", Strategy: nodes, Connect: neverDials}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			network, logged := clustertest.NewNetwork(t), len(log.String())
			testutil.Must(t, newNode(t, network, "10.0.0.1").Start())
			time.Sleep(time.Minute)
			sup, err := cluster.Start([]cluster.Topology{tt.topology},
				cluster.WithMesh(network.Host("10.0.0.3", mesh.Config{})), quiet())
			testutil.Must(t, err)
			defer sup.Stop()

			ready := sup.WaitReady(testutil.Within(t, 5*time.Minute)) == nil
			if dialed := strings.Contains(log.String()[logged:], "dialing"); ready != tt.joins || dialed != tt.joins {
				t.Errorf("the node is ready: %t, and logged a dial: %t; want %t", ready, dialed, tt.joins)
			}
		})
	}
}

func TestConnectingByHandMergesTwoClusters(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := clustertest.NewNetwork(t)
		start := func(ip string) *cluster.Supervisor {
			sup, err := cluster.Start([]cluster.Topology{{Name: "web", Strategy: static.Strategy{}}},
				cluster.WithMesh(network.Host(ip, mesh.Config{})), quiet())
			testutil.Must(t, err)
			t.Cleanup(sup.Stop)
			testutil.Must(t, sup.WaitReady(t.Context()))
			return sup
		}
		ctx, sup, other := t.Context(), start("10.0.0.1"), start("10.0.0.7")

		err := sup.Mesh().Connect(ctx, "10.0.0.7")
		testutil.Must(t, err)
		testutil.Must(t, other.WaitMembers(testutil.Within(t, time.Minute), 2))
	})
}

func TestCustomConnectionsFollowAHostsFile(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		path, pool := t.TempDir()+"/hosts", &connections{nodes: map[cluster.Node]bool{}}
		testutil.ReplaceFile(t, path, "10.0.0.1\n10.0.0.2\n10.0.0.3\n")
		sup, err := cluster.Start([]cluster.Topology{{
			Name: "web", Strategy: hostsfile.Strategy{Path: path, Port: 8080}, Self: "10.0.0.1:8080",
			Connect: pool.Connect, Disconnect: pool.Disconnect, ListNodes: pool.ListNodes,
		}}, quiet())
		testutil.Must(t, err)
		defer sup.Stop()
		expect := func(after time.Duration, want ...cluster.Node) {
			t.Helper()
			time.Sleep(after)
			if got, _ := pool.ListNodes(t.Context()); !slices.Equal(got, want) || sup.Members().Len() != len(want)+1 {
				t.Errorf("got connections to %v and %d members, want %v and this node", got, sup.Members().Len(), want)
			}
		}

		expect(time.Second, "10.0.0.2:8080", "10.0.0.3:8080")
		testutil.ReplaceFile(t, path, "10.0.0.1\n10.0.0.2\n")
		expect(29*time.Second, "10.0.0.2:8080", "10.0.0.3:8080")
		expect(5*time.Second, "10.0.0.2:8080")
		sup.Stop()
		if got, _ := pool.ListNodes(t.Context()); len(got) != 1 {
			t.Errorf("Stop left %v open, want 10.0.0.2:8080", got)
		}
	})
}

// These functions are only compiled, because they would use this machine's files and DNS servers.
var (
	_ = func(pool struct {
		*connections
		io.Closer
	},
	) error {
		defer pool.Close() // Stop leaves your connections open

		sup, err := cluster.Start([]cluster.Topology{{
			Name:       "web",
			Strategy:   hostsfile.Strategy{Path: "/etc/cluster/hosts", Port: 8080}, // your port, not 4370
			Self:       "10.0.0.1:8080",                                            // exactly as the strategy lists it
			Connect:    pool.Connect,
			Disconnect: pool.Disconnect,
			ListNodes:  pool.ListNodes,
		}})
		if err != nil {
			return err
		}
		defer sup.Stop()
		return nil
	}
	_ = func(ctx context.Context) error {
		backends := dns.Strategy{Queries: []string{"web.internal."}, Port: 8080, Complete: true}

		err := cluster.WatchNodes(ctx, backends, func(nodes []cluster.Node) {
			fmt.Println("backends:", nodes)
		})
		return err
	}
)

func pushed(list func(context.Context) ([]cluster.Node, error), changed <-chan struct{}) cluster.Strategy {
	return strategy.Poller{
		Interval: 10 * time.Second, // without polling, a frozen source would look like one without changes
		Wake:     changed,
		Lookup: func(ctx context.Context, _ cluster.Discovery) cluster.Answer {
			nodes, err := list(ctx)
			return cluster.Answer{Nodes: nodes, Err: err, Complete: true}
		},
	}
}

func TestPushedChangeArrivesAtOnceAndOutlivesItsChannel(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store, changed := &expiringStore{}, make(chan struct{}, 1)
		store.set("10.0.0.1:80")
		seen := make(chan []cluster.Node, 10)
		update := func(nodes []cluster.Node) { seen <- nodes }
		go cluster.WatchNodes(t.Context(), pushed(store.List, changed), update, quiet())
		<-seen

		store.set("10.0.0.1:80", "10.0.0.2:80")
		changed <- struct{}{}
		time.Sleep(time.Second)
		if len(seen) != 1 || len(<-seen) != 2 {
			t.Error("the change hasn't arrived within a second")
		}

		close(changed)
		time.Sleep(5 * time.Minute)
		if len(seen) > 0 {
			t.Errorf("closing the channel has changed the nodes to %v", <-seen)
		}
	})
}

type registered struct{ store *expiringStore }

func (r registered) Run(ctx context.Context, d cluster.Discovery) error {
	const timeout = 2 * time.Second // at a stop, a lookup plus Delete must end within 5 seconds
	defer func() {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), timeout) // Run's context has ended
		defer cancel()
		if self := d.Self(); self != "" {
			_ = r.store.Delete(ctx, self)
		}
	}()
	lookup := func(ctx context.Context, d cluster.Discovery) cluster.Answer {
		ctx, cancel := context.WithTimeout(ctx, timeout) // go-redis needs ContextTimeoutEnabled
		defer cancel()
		if self := d.Self(); self != "" { // cluster.WatchNodes has no address, and only reads
			if err := r.store.Put(ctx, self, 30*time.Second); err != nil {
				return cluster.Answer{Err: err}
			}
		}
		nodes, err := r.store.List(ctx)
		return cluster.Answer{Nodes: nodes, Err: err, Complete: true}
	}
	return strategy.Poller{Interval: 2 * time.Second, Lookup: lookup}.Run(ctx, d)
}

func TestNodesRegisterUntilTheyStop(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, store := clustertest.NewNetwork(t), &expiringStore{}
		start := func(ip string) *cluster.Supervisor {
			sup, err := cluster.Start([]cluster.Topology{{Name: "web", Strategy: registered{store}}},
				cluster.WithMesh(network.Host(ip, mesh.Config{})), cluster.WithBootstrapExpect(2), quiet())
			testutil.Must(t, err)
			t.Cleanup(sup.Stop)
			return sup
		}
		a, b := start("10.0.0.1"), start("10.0.0.2")
		testutil.Must(t, a.WaitMembers(testutil.Within(t, time.Minute), 2))
		time.Sleep(time.Minute)
		b.Stop()

		var got []cluster.Node
		update := func(nodes []cluster.Node) { got = nodes }
		testutil.Must(t, cluster.WatchNodes(testutil.Within(t, time.Second), registered{store}, update, quiet()))
		if !slices.Equal(got, []cluster.Node{"10.0.0.1:4370"}) {
			t.Errorf("got %v, want only the running node", got)
		}
	})
}

// An empty entry would make the lookups of all nodes fail.
func TestANodeWithoutSelfDoesNotRegister(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		d := cluster.Discovery{Self: func() cluster.Node { return "" }, Report: func(a cluster.Answer) {
			if len(a.Nodes) > 0 {
				t.Errorf("the store lists %q", a.Nodes)
			}
		}}
		testutil.Must(t, registered{&expiringStore{}}.Run(testutil.Within(t, time.Minute), d))
	})
}
