package gossip

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster"
)

// TestPaths shows which interfaces are used, and which address each of them announces.
func TestPaths(t *testing.T) {
	lo := newIface(1, "lo", "127.0.0.1/8", "::1/128")
	eth0 := newIface(2, "eth0", "203.0.113.1/24", "2001:db8::1/64", "fe80::1/64")
	eth1 := newIface(3, "eth1", "10.0.0.1/24", "fe80::2/64")
	docker0 := newIface(4, "docker0", "172.17.0.1/16", "fe80::3/64")
	veth := newIface(5, "veth1234", "fe80::4/64") // the host's end of a container's interface
	tunnel := newIface(6, "wg0", "10.9.0.1/24")
	tunnel.Flags = net.FlagUp | net.FlagRunning | net.FlagPointToPoint
	server := []iface{lo, eth0, eth1, docker0, veth, tunnel}
	const self = "203.0.113.1:4370"

	for _, tt := range []struct {
		name string
		s    Strategy
		self cluster.Node
		want string
	}{
		{"defaults", Strategy{}, self, "lo4=127.0.0.1:4370 lo6=127.0.0.1:4370 eth04=203.0.113.1:4370 eth06=203.0.113.1:4370 " +
			"eth14=10.0.0.1:4370 eth16=10.0.0.1:4370 docker04=172.17.0.1:4370 docker06=172.17.0.1:4370"},
		{"a node with a name", Strategy{Interface: "eth1", IfAddr: "0.0.0.0"}, "web@" + self, "eth14=web@10.0.0.1:4370"},
		{"IPv6", Strategy{Interface: "lo eth0", IfAddr: "::"}, "[2001:db8::1]:4370", "lo6=[::1]:4370 eth06=[2001:db8::1]:4370"},
		{"only loopback", Strategy{IfAddr: "0.0.0.0"}, "127.0.0.1:4370", "lo4=127.0.0.1:4370"},
		{"a host name", Strategy{Interface: "eth0 eth1", IfAddr: "0.0.0.0"}, "web-1:4370", "eth04=web-1:4370 eth14=web-1:4370"},
		{"an address of a gateway", Strategy{Interface: "eth1", IfAddr: "0.0.0.0"}, "198.51.100.7:80", "eth14=198.51.100.7:80"},
		{"one group", Strategy{Interface: "eth1", Groups: []string{"ff15::7"}}, self, "eth16=10.0.0.1:4370"},
		{"broadcast", Strategy{Interface: "eth1", BroadcastOnly: true}, self, "eth14=10.0.0.1:4370 eth16=10.0.0.1:4370"},
		{"an interface by its address", Strategy{Interface: "10.0.0.1", IfAddr: "0.0.0.0"}, self, "eth14=10.0.0.1:4370"},
		{"any interface", Strategy{Interface: "0.0.0.0", IfAddr: "10.0.0.1"}, self, "eth14=10.0.0.1:4370"},
		{"any interface, in IPv6", Strategy{Interface: "::", IfAddr: "10.0.0.1"}, self, "eth14=10.0.0.1:4370"},
		{"an interface by a template", Strategy{Interface: `{{ "eth1" }}`, IfAddr: "0.0.0.0"}, self, "eth14=10.0.0.1:4370"},
		{"a template that finds nothing", Strategy{Interface: `{{ "" }}`}, self, ""},
		{"an interface that is absent", Strategy{Interface: "eth7"}, self, ""},
		{"IfAddr", Strategy{IfAddr: "10.0.0.1"}, self, "eth14=10.0.0.1:4370"},
		{"IfAddr by a template that finds nothing", Strategy{IfAddr: `{{ "" }}`}, self, ""},
		{"IfAddr on another interface", Strategy{Interface: "eth0", IfAddr: "10.0.0.1"}, self, ""},
	} {
		t.Run(tt.name, func(t *testing.T) {
			paths, err := tt.s.paths(server, tt.self)
			must(t, err)
			var got []string
			for _, p := range paths {
				family := 6
				if p.group.Is4() {
					family = 4
				}
				got = append(got, fmt.Sprintf("%s%d=%s", p.name, family, p.node))
			}
			if strings.Join(got, " ") != tt.want {
				t.Errorf("paths are %q; want %q", got, tt.want)
			}
		})
	}
}
