//go:build linux

package networks_test

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/test/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/hosts"
)

// askFirstHost configures a node that asks the DNS server on the first host twice a second.
func askFirstHost(complete bool) config {
	return config{DNS: &lookup{Server: "10.77.0.1", Interval: 500 * time.Millisecond, Complete: complete}}
}

func awaitAlone(n *node) {
	n.Await(soon(), "no links", func(r report) bool { return len(r.Linked) == 0 })
}

// wantNoLoss checks that no link ends after a change, for several times the remove grace.
func wantNoLoss(t *testing.T, nodes []*node, change func()) {
	t.Helper()
	var before []report
	for _, n := range nodes {
		before = append(before, fresh(n))
	}

	change()
	time.Sleep(5 * grace)
	for i, n := range nodes {
		if r := fresh(n); r.Downs != before[i].Downs {
			t.Errorf("%s has lost %d links; want none", r.Self, r.Downs-before[i].Downs)
		}
	}
}

// The nodes advertise host names, and DNS lists their addresses. DNS may hide nodes that aren't ready, so
// a node that it drops stays a member.
func TestDNSRemovesNobody(t *testing.T) {
	t.Parallel()
	all := hosts.New(t, 3).Hosts
	list := startDNS(t, all[0], "10.77.0.1 10.77.0.2 10.77.0.3")
	cfg := askFirstHost(true)
	cfg.Mounts = map[string]string{"/etc/hosts": tempFile(t, "10.77.0.1 web-a\n10.77.0.2 web-b\n10.77.0.3 web-c\n")}
	var nodes []*node
	for i, name := range []string{"web-a", "web-b", "web-c"} {
		nodes = append(nodes, start(t, all[i], cfg, "CLUSTER_ADVERTISE="+name, "GODEBUG=netdns=go"))
	}
	for _, n := range nodes {
		n.Await(soon(), "convergence", func(r report) bool { return r.Converged })
	}
	awaitMesh(nodes, "web-")

	wantNoLoss(t, nodes, func() {
		list("10.77.0.1 10.77.0.2")
		nodes[0].Await(soon(), "a warning about web-c", func(r report) bool { return strings.Contains(r.Warnings, "web-c") })
	})
	awaitMesh(nodes, "web-")
}

// The only record is that of a load balancer, which is the first host. Its new address has only one
// backend so far.
func TestBalancerMoves(t *testing.T) {
	testutil.SkipUnlessFull(t)
	t.Parallel()
	all := hosts.New(t, 5).Hosts
	all[0].Shell(t, `echo 1 >/proc/sys/net/ipv4/ip_forward
		ip addr add 10.77.0.100/32 dev eth0
		nft add table ip lb
		nft add chain ip lb in '{ type nat hook prerouting priority dstnat; }'
		nft add chain ip lb out '{ type nat hook postrouting priority srcnat; }'
		nft add rule ip lb in ip daddr 10.77.0.1 tcp dport 4370 dnat to 10.77.0.2
		nft add rule ip lb in tcp dport 4370 dnat to numgen inc mod 4 map { 0 : 10.77.0.2, 1 : 10.77.0.3, 2 : 10.77.0.4, 3 : 10.77.0.5 }
		nft add rule ip lb out masquerade`)
	list := startDNS(t, all[0], "10.77.0.100")
	nodes := startAll(t, all[1:], askFirstHost(true))
	awaitMesh(nodes, "10.77.0.")

	wantNoLoss(t, nodes, func() { list("10.77.0.1") })
}

func TestOutageWhileTheSeedIsDown(t *testing.T) {
	testutil.SkipUnlessFull(t)
	t.Parallel()
	net := hosts.New(t, 4)
	nodes := startAll(t, net.Hosts, config{Hosts: []string{"10.77.0.1"}})
	awaitMesh(nodes, "")
	nodes[0].Kill()
	nodes = nodes[1:]
	awaitMesh(nodes, "")

	net.Cut(net.Hosts...)
	for _, n := range nodes {
		awaitAlone(n)
	}
	time.Sleep(10 * time.Second) // a dial that is still in flight would heal the cluster
	net.Heal(net.Hosts...)
	awaitMesh(nodes, "")

	nodes[0].Signal(syscall.SIGSTOP)
	awaitMesh(nodes[1:], "")
	nodes[0].Signal(syscall.SIGCONT)
	awaitMesh(nodes, "")
}

// This test isn't parallel, because running nodes must answer within gossip's first round.
func TestWaitConvergedWaitsForPeers(t *testing.T) {
	testutil.SkipUnlessFull(t)
	wantTwoPeers := func(t *testing.T, n *node) {
		t.Helper()
		n.Await(soon(), "convergence", func(r report) bool { return r.Converged })
		if r, _ := n.Report(); r.ConvergedWith != 2 {
			t.Errorf("WaitConverged returned with %d links; want 2", r.ConvergedWith)
		}
	}

	t.Run("gossip while other nodes are running", func(t *testing.T) {
		all := hosts.New(t, 3).Hosts
		awaitMesh(startAll(t, all[1:], config{Broadcast: true}), "")
		wantTwoPeers(t, start(t, all[0], config{Broadcast: true}))
	})
	t.Run("DNS lists hosts that are down", func(t *testing.T) {
		all := hosts.New(t, 3).Hosts
		startDNS(t, all[0], "10.77.0.2 10.77.0.3")
		first := start(t, all[0], askFirstHost(false))
		time.Sleep(2 * time.Second)
		startAll(t, all[1:], config{})
		wantTwoPeers(t, first)
	})
	t.Run("the records come after the start", func(t *testing.T) {
		all := hosts.New(t, 3).Hosts
		list := startDNS(t, all[0], "")
		startAll(t, all[1:], config{})
		last := start(t, all[0], config{DNS: &lookup{Server: "10.77.0.1", Complete: true}})
		fresh(last)
		list("10.77.0.1 10.77.0.2 10.77.0.3")
		wantTwoPeers(t, last)
	})
}

// Two clusters share a secret. A node of one gets an address that the other still dials.
func TestAddressIsReusedByAnotherCluster(t *testing.T) {
	testutil.SkipUnlessFull(t)
	t.Parallel()
	all := hosts.New(t, 3).Hosts
	list := startDNS(t, all[0], "10.77.0.1 10.77.0.2")
	shop := startAll(t, all[:2], askFirstHost(false), "CLUSTER_NAME=shop")
	awaitMesh(shop, "")
	shop[1].Kill()
	list("10.77.0.1")
	awaitAlone(shop[0])
	before := fresh(shop[0])

	staging := startAll(t, all[1:], config{Hosts: []string{"10.77.0.3"}}, "CLUSTER_NAME=staging")
	staging[0].Await(soon(), "a warning that names the other cluster", func(r report) bool { return strings.Contains(r.Warnings, "shop") })
	awaitMesh(staging, "")
	if r := fresh(shop[0]); r.Ups != before.Ups {
		t.Errorf("the shop's node has made a new link; it has %q", r.Linked)
	}
}

// As on ECS, DNS returns a changing subset, and another interface has the same link-local
// address in each task.
func TestSelectionOfRecords(t *testing.T) {
	testutil.SkipUnlessFull(t)
	t.Parallel()
	all := hosts.New(t, 4).Hosts
	shAll(t, all, "ip link add agent type bridge; ip addr add 169.254.172.2/22 dev agent; ip link set agent up")
	list := startDNS(t, all[0], "10.77.0.1 10.77.0.2")
	nodes := startAll(t, all, askFirstHost(false))
	awaitMesh(nodes, "10.77.0.")

	wantNoLoss(t, nodes, func() { list("10.77.0.2 10.77.0.3") })
}

// As on Fly.io, the default route is IPv4, and DNS lists addresses in a private IPv6 network.
func TestOnlyIPv6ReachesPeers(t *testing.T) {
	testutil.SkipUnlessFull(t)
	t.Parallel()
	all := hosts.New(t, 3).Hosts
	shAll(t, all, uplink("172.19.$N.2/29")+"ip -4 addr flush dev eth0")
	startDNS(t, all[0], "fd77::1 fd77::2 fd77::3")

	nodes := startAll(t, all, config{DNS: &lookup{Server: "[fd77::1]:53", Network: "ip6"}})
	awaitMesh(nodes, "[fd77::")
	wantStreams(t, nodes)
}
