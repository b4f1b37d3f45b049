package cluster_test

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/bare"
	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/internal/testkit/simnet"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// A fleet runs supervisors with real meshes on a simulated network. Unlike in package clustertest, the test decides
// what each node's source says. Nodes count from 1: node i is 10.0.0.i, and can also be reached at 10.1.0.i.
type fleet struct {
	*testing.T

	net        *testnet.Network
	instances  []*instance                  // the latest at each address
	booted     int                          // counts the instances, including those that are gone
	dials      atomic.Int64                 // counts the TCP connections that all nodes have attempted
	dnsFailure atomic.Pointer[net.DNSError] // the result of all lookups, unless it is nil
}

// An instance is one run of a node.
type instance struct {
	release

	host *testnet.Host
	sup  *cluster.Supervisor // nil if the host runs nothing
	src  *source             // the node's strategy, unless the test has given it another
	log  testutil.Buffer
}

// A release says how a node is set up. The zero value works.
type release struct {
	mesh     mesh.Config
	firewall simnet.Firewall
	expect   int                             // for WithBootstrapExpect
	bare     bool                            // the node supplies its own network, with errors of its own
	service  string                          // in a deployment, a pod's source lists only the pods of its own service
	logLevel slog.Level                      // the least level that reaches the node's log
	silence  func(addr string) time.Duration // how long a dial waits before it reaches the network
}

const node1, node2, node3, node4 cluster.Node = "10.0.0.1:4370", "10.0.0.2:4370", "10.0.0.3:4370", "10.0.0.4:4370"

func ip(node int) string { return fmt.Sprint("10.0.0.", node) }

// inFleet runs a parallel test in virtual time, in a fleet that begins with n nodes.
func inFleet(t *testing.T, n int, test func(f *fleet)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := &fleet{T: t, net: testnet.NewNetwork(t)}
		for range n {
			f.add(release{})
		}
		test(f)
	})
}

// runInFleet is inFleet for a subtest, in a fleet that begins without nodes.
func runInFleet(t *testing.T, name string, test func(f *fleet)) {
	t.Helper()
	t.Run(name, func(t *testing.T) { inFleet(t, 0, test) })
}

func (f *fleet) node(i int) *instance {
	return f.instances[slices.IndexFunc(f.instances, func(n *instance) bool { return n.host.IP() == ip(i) })]
}

// boot starts a host that runs nothing.
func (f *fleet) boot(ip string) *instance {
	n := &instance{host: f.net.Boot(ip, strings.Replace(ip, "10.0.", "10.1.", 1)), src: newSource()}
	f.instances = append(slices.DeleteFunc(f.instances, func(old *instance) bool { return old.host.IP() == ip }), n)
	f.booted++
	return n
}

// add starts a node at the next address. The test tells its source what to say.
func (f *fleet) add(r release) *instance { return f.start(ip(f.booted+1), nil, r) }

// start runs a node until the test ends. If strategy is nil, the node uses its src.
func (f *fleet) start(ip string, strategy cluster.Strategy, r release) *instance {
	f.Helper()
	n := f.boot(ip)
	n.release = r
	n.host.TCP().SetFirewall(r.firewall)
	if strategy == nil {
		strategy = n.src
	}

	logger := slog.New(slog.NewTextHandler(&n.log, &slog.HandlerOptions{Level: r.logLevel}))
	config := f.meshConfig(n)
	config.Logger = cmp.Or(r.mesh.Logger, logger)
	sup, err := cluster.Start([]cluster.Topology{{Name: "web", Strategy: strategy}},
		cluster.WithMesh(config), cluster.WithLogger(logger), cluster.WithBootstrapExpect(r.expect))
	testutil.Must(f, err)
	f.Cleanup(sup.Stop)
	n.sup = sup
	return n
}

func (f *fleet) meshConfig(n *instance) mesh.Config {
	host := n.host.Config(n.mesh)
	config := host
	config.Lookup = func(ctx context.Context, network, name string) ([]netip.Addr, error) {
		if err := f.dnsFailure.Load(); err != nil {
			return nil, err
		}
		return host.Lookup(ctx, network, name)
	}
	config.DialContext = func(ctx context.Context, network, addr string) (net.Conn, error) {
		if f.dials.Add(1); n.silence != nil && slowCall(ctx, n.silence(addr)) != nil {
			return nil, ctx.Err()
		}
		return host.DialContext(ctx, network, addr)
	}

	if n.bare {
		return bare.Config(config)
	}
	return config
}

// tell gives an answer to the sources of some nodes.
func (f *fleet) tell(a cluster.Answer, nodes ...int) {
	for _, i := range nodes {
		f.node(i).src.report(a)
	}
}

// list makes all sources list some hosts of a network, and waits for the effect.
func (f *fleet) list(network string, hosts ...int) {
	a := list()
	for _, i := range hosts {
		a.Nodes = append(a.Nodes, cluster.Node(fmt.Sprintf("%s.%d:4370", network, i)))
	}
	for _, n := range f.instances {
		n.src.report(a)
	}
	time.Sleep(removeGrace + maxBackoff)
}

func (f *fleet) wantLinks(when string, want ...int) {
	f.Helper()
	var got []int
	for _, n := range f.instances {
		got = append(got, len(linked(n.sup)))
	}
	if !slices.Equal(got, want) {
		f.Errorf("%s: the nodes have %v links, want %v", when, got, want)
	}
}
