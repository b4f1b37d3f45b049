package mesh

import (
	"context"
	"net"
	"net/netip"

	"github.com/libcluster-go/cluster/transport/mesh/internal/address"
	"github.com/libcluster-go/cluster/transport/mesh/internal/socket"
)

// A Network replaces this machine's TCP; package meshtest provides one. The mesh calls its
// methods from several goroutines at once. Its connections must support deadlines and have
// a method CloseWrite() error, and all addresses must be of type [*net.TCPAddr].
type Network interface {
	// Listen listens on "ip:port", or on all addresses if it is given ":port".
	Listen(ctx context.Context, addr string) (net.Listener, error)

	// Dial connects to "ip:port". It returns soon after ctx is done.
	Dial(ctx context.Context, addr string) (net.Conn, error)

	// Addrs returns this host's addresses. Dial connects from the first one.
	Addrs() []netip.Addr
}

// A network is what the mesh needs from the machine that it runs on.
type network struct {
	machine func() *address.Machine
	watch   func() *address.Watcher
	listen  func(ctx context.Context, addr string) (net.Listener, error)
	dial    func(ctx context.Context, addr string, short bool) (net.Conn, error)
}

// networkOf adapts Config.Network.
func networkOf(n Network) network {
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
