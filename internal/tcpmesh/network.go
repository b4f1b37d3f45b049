package tcpmesh

import (
	"context"
	"net"
	"net/netip"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/tcpmesh/address"
	"github.com/libcluster-go/cluster/internal/tcpmesh/socket"
)

// A network is what the mesh needs from the machine that it runs on.
type network struct {
	machine func() *address.Machine
	watch   func() *address.Watcher
	listen  func(ctx context.Context, addr string) (net.Listener, error)
	dial    func(ctx context.Context, addr string, short bool) (net.Conn, error)
}

// networkOf adapts the network of a test. Nil means this machine's.
func networkOf(n contract.Network) network {
	if n == nil {
		return network{machine: address.ThisMachine, watch: address.Watch, listen: socket.Listen, dial: socket.Dial}
	}
	return network{
		machine: func() *address.Machine { return machineWith(n.Addrs()) },
		watch:   func() *address.Watcher { return nil },
		listen:  n.Listen,
		dial:    func(ctx context.Context, addr string, _ bool) (net.Conn, error) { return n.Dial(ctx, addr) },
	}
}

// machineWith returns a machine with one interface.
func machineWith(addrs []netip.Addr) *address.Machine {
	var source netip.Addr
	if len(addrs) > 0 {
		source = addrs[0]
	}
	return &address.Machine{
		Interfaces: []address.Interface{{Name: "eth0", Addrs: addrs}},
		Route:      func(netip.Addr) netip.Addr { return source },
	}
}

// lookUpWith adapts a resolver. Nil means the system's.
func lookUpWith(r contract.Resolver) socket.LookupFunc {
	if r == nil {
		r = net.DefaultResolver
	}
	return func(ctx context.Context, network, host string) ([]netip.Addr, error) {
		system, ok := r.(*net.Resolver)
		if !ok || network != "ip" {
			return r.LookupNetIP(ctx, network, host)
		}

		// LookupNetIP would drop the zones of link-local addresses.
		addrs, err := system.LookupIPAddr(ctx, host)
		var ips []netip.Addr
		for _, a := range addrs {
			ip, _ := netip.AddrFromSlice(a.IP)
			ips = append(ips, ip.WithZone(a.Zone))
		}
		return ips, err
	}
}
