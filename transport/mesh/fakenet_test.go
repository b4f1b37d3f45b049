package mesh

import (
	"context"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/simnet"
	"github.com/libcluster-go/cluster/transport"
)

// A fakeNet is the network of package clustertest, which tests inside this package can't import.
// It boots hosts on demand and records their dials.
type fakeNet struct {
	*simnet.Network

	mu    sync.Mutex
	hosts map[netip.Addr]*simnet.Host
	dials []fakeDial
}

// A fakeDial is an attempt to connect.
type fakeDial struct {
	at time.Time
	to netip.AddrPort
}

func newFakeNet() *fakeNet {
	f := &fakeNet{Network: simnet.New(), hosts: map[netip.Addr]*simnet.Host{}}
	f.Buffer = 64 << 10 // small, so that tests can fill it
	return f
}

// hostIP is the address of the i-th host.
func hostIP(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}) }

// nodeAt is the node on the i-th host.
func nodeAt(i int) transport.Node {
	return transport.Node(netip.AddrPortFrom(hostIP(i), Port).String())
}

// listen starts a mesh on the i-th host, at port 4370. The mesh is insecure unless change sets
// secrets or certificates, because TLS would dominate the cost of the test.
func (f *fakeNet) listen(t testing.TB, i int, change func(*Config)) *control {
	t.Helper()
	cfg := Config{Bind: netip.AddrPortFrom(hostIP(i), Port).String()}
	if change != nil {
		change(&cfg)
	}
	cfg.Insecure = len(cfg.Secrets) == 0 && cfg.TLS == nil
	m, err := listenOn(f.host(hostIP(i)), quiet(cfg))
	must(t, err)
	t.Cleanup(func() { closeAtEnd(t, m) })
	return m
}

// A movableHost is a host whose address can change.
type movableHost struct {
	net  *fakeNet
	ip   netip.Addr // the initial address
	host *simnet.Host
}

func (r *movableHost) addr() netip.Addr { return r.host.Addrs()[0] }

// move gives the host a new address, and cuts the connections of the old one.
func (r *movableHost) move(ip netip.Addr) {
	for i := range 10 {
		r.net.Cut(r.addr(), hostIP(i))
	}
	r.host.SetAddrs(ip)
}

// network boots the host.
func (r *movableHost) network() network {
	r.host = r.net.Boot(r.ip)
	return networkOn(r.host)
}

// networkOn returns the network of a simulated host.
func networkOn(h *simnet.Host) network {
	dial := func(ctx context.Context, addr string, _ bool) (net.Conn, error) { return h.Dial(ctx, addr) }
	return network{listen: h.Listen, dial: dial}
}

// booted returns the host with an address, and boots it if necessary.
func (f *fakeNet) booted(ip netip.Addr) *simnet.Host {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.hosts[ip] == nil {
		f.hosts[ip] = f.Boot(ip)
	}
	return f.hosts[ip]
}

// host returns one host's view of the network.
func (f *fakeNet) host(ip netip.Addr) network {
	n := networkOn(f.booted(ip))
	n.dial = func(ctx context.Context, addr string, _ bool) (net.Conn, error) { return f.connect(ctx, ip, addr) }
	return n
}

func (f *fakeNet) open(addr string) (net.Listener, error) {
	return f.booted(netip.MustParseAddrPort(addr).Addr()).Listen(context.Background(), addr)
}

func (f *fakeNet) connect(ctx context.Context, from netip.Addr, addr string) (net.Conn, error) {
	f.mu.Lock()
	f.dials = append(f.dials, fakeDial{at: time.Now(), to: netip.MustParseAddrPort(addr)})
	f.mu.Unlock()
	return f.booted(from).Dial(ctx, addr)
}

// partition blocks the traffic between hosts of different groups.
func (f *fakeNet) partition(groups ...[]*control) {
	for i, g := range groups {
		for _, other := range groups[i+1:] {
			for _, a := range g {
				for _, b := range other {
					f.Cut(a.address.Listen.Addr(), b.address.Listen.Addr())
				}
			}
		}
	}
}

// blackHoles returns n nodes that don't answer the i-th host until heal.
func (f *fakeNet) blackHoles(i, n int) (holes []transport.Node) {
	for k := range n {
		f.Cut(hostIP(i), hostIP(1000+k))
		holes = append(holes, nodeAt(1000+k))
	}
	return holes
}

// heal undoes all cuts.
func (f *fakeNet) heal() { f.Heal() }

// powerOff silences host i. The next mesh at its address gets a new host.
func (f *fakeNet) powerOff(i int) {
	f.booted(hostIP(i)).PowerOff()

	f.mu.Lock()
	defer f.mu.Unlock()
	delete(f.hosts, hostIP(i))
}

// dialled returns the dials since the given time.
func (f *fakeNet) dialled(since time.Time) (dials []fakeDial) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, d := range f.dials {
		if !d.at.Before(since) {
			dials = append(dials, d)
		}
	}
	return dials
}
