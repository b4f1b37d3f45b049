package tcpmesh

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/tcpmesh/auth"
	"github.com/libcluster-go/cluster/internal/tcpmesh/socket"
	"github.com/libcluster-go/cluster/internal/tcpmesh/wire"
	"github.com/libcluster-go/cluster/transport"
)

// This file keeps the advertised address up to date, and gives advice when only the user can fix
// it.

// probeTime limits the test of an address before it is recommended.
const probeTime = time.Second

// lookUpWith adapts Config.Resolver.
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

// watchAddress follows the machine's interfaces and routes.
func (m *Mesh) watchAddress() {
	if locked(m, m.address.Fixed) {
		return
	}

	watcher := m.address.Watch()
	defer watcher.Close()

	for sleep(m.ctx, addressCheck) == nil {
		survey := m.address.Check(watcher)

		m.mu.Lock()
		var inUse []netip.Addr
		for _, p := range m.peers.ByID {
			inUse = append(inUse, socket.AddrPort(p.Session.Raw.LocalAddr()).Addr())
		}
		m.move(m.address.Renew(survey, inUse))
		m.mu.Unlock()
	}
}

// hello returns this node's hello for an authenticated connection. If the connection is for a link,
// it may first change the advertised address to a better one.
func (m *Mesh) hello(conn net.Conn, kind auth.Kind) *wire.Hello {
	m.mu.Lock()
	defer m.mu.Unlock()

	if kind == auth.Link && !m.address.Fixed() {
		local, remote := socket.AddrPort(conn.LocalAddr()), socket.AddrPort(conn.RemoteAddr())
		m.move(m.address.Connected(local.Addr(), remote.Addr(), len(m.peers.ByID) == 0))
	}

	if kind == auth.Stream { // the link has brought the record, which may be large
		short := *m.self.Load()
		short.Record = wire.Record{}
		return &short
	}
	return m.self.Load()
}

// warnOfGuess is called when a dial has failed. If nodes register guessed addresses, for example in
// a database, and those are unreachable, no connection can ever correct them.
func (m *Mesh) warnOfGuess(addr string, err error) {
	var netErr net.Error
	timedOut := errors.As(err, &netErr) && netErr.Timeout()
	noRoute := socket.Is(err, syscall.EHOSTUNREACH) || socket.Is(err, syscall.ENETUNREACH)
	if !timedOut && !noRoute {
		return
	}

	if others := locked(m, m.address.Alternatives); len(others) > 0 {
		const msg = "this node has guessed its address and reached no other host yet; if the nodes meet in another network, advertise the address in that one"
		m.log.Once(msg, string(m.Self()), "advertise", m.Self().Addr(), "unreachable", addr,
			"try", "CLUSTER_ADVERTISE="+strings.Join(others, " or CLUSTER_ADVERTISE="))
	}
}

// conflictAdvice says what the peer of a session should advertise instead of an address that
// another node has. It names only an address at which that peer has answered. The ends of the
// connection prove nothing, because a gateway may translate both address and port.
func (m *Mesh) conflictAdvice(ctx context.Context, s *auth.Session, dialled socket.Target, claimed string) string {
	const general = "each node needs its own host:port in CLUSTER_ADVERTISE, with the published port if ports are mapped"

	works := dialled.Addr
	if !s.Dialled && m.answersAt(ctx, s.Peer.Instance, origin(s)) {
		works = origin(s).Addr
	}
	if works == "" || works == claimed {
		return general
	}
	return fmt.Sprintf("set CLUSTER_ADVERTISE=%s on the node at that address, unless it is a load balancer; %s", works, general)
}

// origin returns the host from which a peer has dialled, with the port that it advertises.
func origin(s *auth.Session) socket.Target {
	addr := netip.AddrPortFrom(socket.AddrPort(s.Raw.RemoteAddr()).Addr(), uint16(s.Peer.Node.Port())).String()
	return socket.Target{Name: transport.Node(addr), Addr: addr}
}

// answersAt reports whether a dial of a target reaches an instance.
func (m *Mesh) answersAt(ctx context.Context, id wire.Instance, t socket.Target) bool {
	ctx, cancel := context.WithTimeout(ctx, probeTime)
	defer cancel()

	o := observer{cfg: m.cfg, auth: m.auth, connect: m.dialer.Connect}
	return o.observe(ctx, t).Instance == id.String()
}
