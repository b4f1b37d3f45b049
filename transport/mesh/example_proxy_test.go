package mesh_test

import (
	"log"

	"golang.org/x/net/proxy"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// This node dials the others through a SOCKS5 proxy, and listens as usual. For a VPN inside the process, such as
// Tailscale's tsnet, also set Listen, and set Bind to the node's address in the VPN.
func ExampleConfig_proxy() {
	socks, err := proxy.SOCKS5("tcp", "proxy.internal:1080", nil, proxy.Direct)
	if err != nil {
		log.Fatal(err)
	}
	config := mesh.Config{
		DialContext: socks.(proxy.ContextDialer).DialContext,
		Advertise:   "10.0.0.1", // where the other nodes' proxies can reach this node
	}

	nodes := static.Strategy{Hosts: []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}}
	sup, err := cluster.Start([]cluster.Topology{{Name: "web", Strategy: nodes}}, cluster.WithMesh(config))
	if err != nil {
		log.Fatal(err)
	}
	defer sup.Stop()
}
