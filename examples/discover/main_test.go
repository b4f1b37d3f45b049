package main

import (
	"context"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/memory"
	"github.com/miekg/dns"
)

// serveSRV makes the default resolver ask a server on loopback, which lists the first nodes.
func serveSRV(t *testing.T, listed *atomic.Int32) {
	t.Helper()
	conn, err := net.ListenPacket("udp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	server := &dns.Server{PacketConn: conn, Handler: dns.HandlerFunc(func(w dns.ResponseWriter, query *dns.Msg) {
		answer := new(dns.Msg).SetReply(query)
		for i := range listed.Load() {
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
func TestShortListDisconnectsNoNode(t *testing.T) {
	const size = 3
	var listed atomic.Int32
	listed.Store(size)
	serveSRV(t, &listed)
	poller := cloud("provider=srv service=cluster domain=web.test")
	poller.Interval = 10 * time.Millisecond

	network := memory.New()
	var transports []cluster.Transport
	for i := range size {
		transport, err := network.Join(cluster.Node(fmt.Sprintf("node-%d.web.test.:4371", i)))
		if err != nil {
			t.Fatal(err)
		}
		transports = append(transports, transport)
	}

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	topologies := []cluster.Topology{{Name: "web", Strategy: poller}}
	sup, err := cluster.Start(ctx, topologies, cluster.WithTransport(transports[0]), cluster.WithRemoveGrace(0))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = sup.Wait() })
	if err := sup.WaitConverged(ctx); err != nil {
		t.Fatal(err)
	}

	listed.Store(size - 1)
	time.Sleep(100 * poller.Interval)
	if linked := sup.Status().Links; len(linked) != size-1 {
		t.Errorf("after a short list, the node is linked with %v; want both others", linked)
	}
}
