package main

import (
	"context"
	"fmt"
	"net"
	"os"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/strategytest"
	"github.com/miekg/dns"
)

func TestMain(m *testing.M) {
	for _, setting := range []string{
		"SECRET", "SECRET_FALLBACK", "NAME", "NODE_NAME", "BIND", "ADVERTISE", "BOOTSTRAP_EXPECT",
	} {
		os.Unsetenv("LIBCLUSTER_" + setting) // your shell may have exported it
	}
	m.Run()
}

// serveSRV makes the default resolver ask a server on loopback. For each query, listed says how many
// nodes the answer has.
func serveSRV(t *testing.T, listed func() int) {
	t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &dns.Server{PacketConn: conn, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		answer := new(dns.Msg).SetReply(query)
		for i := range listed() {
			record, _ := dns.NewRR(fmt.Sprintf("_cluster._tcp.web.test. 5 IN SRV 0 50 4371 node-%d.web.test.", i))
			answer.Answer = append(answer.Answer, record)
		}
		_ = w.WriteMsg(answer)
	})}
	go server.ActivateAndServe()
	t.Cleanup(func() { _ = server.Shutdown() })

	before := net.DefaultResolver
	t.Cleanup(func() { net.DefaultResolver = before })
	net.DefaultResolver = &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, "udp", conn.LocalAddr().String())
	}}
}

// The test uses the provider that needs no cloud: SRV records.
func TestShortListDropsNoNode(t *testing.T) {
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()

	// The first answer has three nodes, and the next twenty have two.
	const enough = 21
	var queries atomic.Int32
	serveSRV(t, func() int {
		if queries.Add(1) == 1 {
			return 3
		}
		return 2
	})
	poller := cloud("provider=srv service=cluster domain=web.test")
	poller.Interval = 10 * time.Millisecond

	// Stop between two lookups, so that none is still using the resolver when the test restores it.
	lookup := poller.Lookup
	poller.Lookup = func(ctx context.Context, d cluster.Discovery) cluster.Answer {
		answer := lookup(ctx, d)
		if queries.Load() >= enough {
			cancel()
		}
		return answer
	}

	var nodes []cluster.Node
	if err := cluster.WatchNodes(ctx, poller, func(now []cluster.Node) { nodes = now }); err != nil {
		t.Fatal(err)
	}

	want := []cluster.Node{"node-0.web.test.:4371", "node-1.web.test.:4371", "node-2.web.test.:4371"}
	if n := queries.Load(); n < enough || !slices.Equal(nodes, want) {
		t.Errorf("after %d queries, the nodes are %v; want %v", n, nodes, want)
	}
}

func TestStrategyFollowsTheContract(t *testing.T) {
	newSource := func(t testing.TB, nodes ...cluster.Node) strategytest.Source {
		t.Helper()
		var state, listed atomic.Value
		listed.Store(nodes)
		client, closeClient := context.WithCancel(t.Context())
		addrs := func() (hosts []string, _ error) {
			switch state.Load() {
			case "down":
				return nil, net.ErrClosed
			case "frozen":
				<-client.Done() // this call hangs even after the cloud has recovered
			case "panicking":
				panic("a provider has a bug")
			}
			for _, node := range listed.Load().([]cluster.Node) {
				hosts = append(hosts, string(node))
			}
			return hosts, nil
		}

		faults := map[string]strategytest.Fault{}
		for _, name := range []string{"down", "frozen", "panicking"} {
			faults[name] = strategytest.Fault{Break: func() { state.Store(name) }, Mend: func() { state.Store("") }}
		}
		set := func(nodes ...cluster.Node) { listed.Store(nodes) }
		return strategytest.Source{Strategy: poll(addrs), Set: set, Faults: faults, CloseClient: closeClient}
	}
	harness := strategytest.Harness{New: newSource, NeverComplete: true, Bubble: true, Within: 5 * time.Minute}
	strategytest.Test(t, harness)
}
