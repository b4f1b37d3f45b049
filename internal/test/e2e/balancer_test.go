//go:build linux

package e2e_test

import (
	"regexp"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/test/e2e/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/program"
	"github.com/libcluster-go/cluster/internal/test/e2e/readme"
)

// TestLoadBalancer lists nothing but a load balancer, which leads to any of four nodes. At
// first the balancer splits them into two pairs. They must merge into one cluster once it
// uses all backends in turn.
func TestLoadBalancer(t *testing.T) {
	t.Parallel()
	path := readme.Build(t, readme.Visits(t))
	net := hosts.New(t, 5)
	balancer := net.Hosts[4]
	balancer.Shell(t, `echo 1 >/proc/sys/net/ipv4/ip_forward
		nft add table ip lb
		nft add chain ip lb in '{ type nat hook prerouting priority dstnat; }'
		nft add chain ip lb out '{ type nat hook postrouting priority srcnat; }'
		nft add rule ip lb out masquerade
		nft add rule ip lb in tcp dport 4370 dnat to ip saddr map \
			{ 10.77.0.1 : 10.77.0.2, 10.77.0.2 : 10.77.0.1, 10.77.0.3 : 10.77.0.4, 10.77.0.4 : 10.77.0.3 }`)
	var nodes []*program.Program
	for _, h := range net.Hosts[:4] {
		nodes = append(nodes, run(t, h, h.IPv4.String(), path, []string{"CLUSTER_SECRET=" + secret}, balancer.IPv4.String()))
	}
	await := func(by time.Time, node, other int) {
		t.Helper()
		nodes[node].Await(by, program.Connected+".* node="+regexp.QuoteMeta(net.Hosts[other].IPv4.String())+`:4370\s`)
	}
	by := time.Now().Add(15 * time.Second)
	for _, pair := range [][2]int{{0, 1}, {1, 0}, {2, 3}, {3, 2}} {
		await(by, pair[0], pair[1])
	}
	time.Sleep(3 * time.Second) // until all have dialled; a dial that reaches a linked node isn't logged
	balancer.Shell(t, `nft flush chain ip lb in
		nft add rule ip lb in tcp dport 4370 dnat to numgen inc mod 4 map \
			{ 0 : 10.77.0.1, 1 : 10.77.0.2, 2 : 10.77.0.3, 3 : 10.77.0.4 }`)
	by = time.Now().Add(30 * time.Second)
	for node := range nodes {
		for other := range nodes {
			if node != other {
				await(by, node, other)
			}
		}
	}
}
