package ownnet_test

import (
	"context"
	"encoding/binary"
	"io"
	"net"
	"net/netip"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh"
	"golang.org/x/net/proxy"
)

// socks gives each host a SOCKS5 proxy to dial through. The hosts listen as usual, and their dialed connections have
// no CloseWrite.
type socks struct {
	hosts   [size]netip.AddrPort
	proxies [size]string
	cut     [size]atomic.Bool
}

func newSOCKS(t *testing.T) network {
	t.Helper()
	s := &socks{}
	var relays sync.WaitGroup
	t.Cleanup(relays.Wait)
	for i := range size {
		// The mesh opens this port again. Outgoing connections use 127.0.0.1, so none can take the port meanwhile.
		free := listen(t, "127.0.0.2:0")
		defer free.Close()
		s.hosts[i] = netip.MustParseAddrPort(free.Addr().String())

		l := listen(t, "127.0.0.1:0")
		s.proxies[i] = l.Addr().String()
		relays.Go(func() {
			for client, err := l.AcceptTCP(); err == nil; client, err = l.AcceptTCP() {
				relays.Go(func() { s.relay(t.Context(), i, client) })
			}
		})
	}
	return s
}

func (s *socks) addr(i int) netip.AddrPort { return s.hosts[i] }
func (s *socks) setCut(i int, cut bool)    { s.cut[i].Store(cut) }

func (s *socks) config(i int) (mesh.Config, error) {
	proxyAddr, ownAddr := s.proxies[i], s.hosts[i].String()
	socks, err := proxy.SOCKS5("tcp", proxyAddr, nil, proxy.Direct)
	if err != nil {
		return mesh.Config{}, err
	}
	config := mesh.Config{
		DialContext: socks.(proxy.ContextDialer).DialContext,
		Advertise:   ownAddr, // where the other nodes' proxies reach this node
	}
	config.Bind = ownAddr
	return config, nil
}

// relay serves one CONNECT to an IPv4 address, without authentication (RFC 1928).
func (s *socks) relay(ctx context.Context, from int, client *net.TCPConn) {
	const version, succeeded, refused = 5, 0, 5
	defer client.Close()
	reply := func(code byte) { _, _ = client.Write([]byte{version, code, 0, 1, 0, 0, 0, 0, 0, 0}) }

	var request [10]byte
	_, _ = io.ReadFull(client, request[:3]) // the next read reports any error
	_, _ = client.Write([]byte{version, 0})
	if _, err := io.ReadFull(client, request[:]); err != nil {
		return
	}
	to := netip.AddrPortFrom(netip.AddrFrom4([4]byte(request[4:8])), binary.BigEndian.Uint16(request[8:]))

	awaitHealing := func() {
		for i, host := range s.hosts {
			for (i == from || host == to) && s.cut[i].Load() && ctx.Err() == nil {
				time.Sleep(20 * time.Millisecond)
			}
		}
	}
	awaitHealing()
	server, err := net.DialTCP("tcp", nil, net.TCPAddrFromAddrPort(to))
	if err != nil {
		reply(refused)
		return
	}
	defer server.Close()
	reply(succeeded)

	var directions sync.WaitGroup
	directions.Go(func() { forward(server, client, awaitHealing) })
	directions.Go(func() { forward(client, server, awaitHealing) })
	directions.Wait()
}

// forward copies one direction of a connection, and calls wait before each write.
func forward(dst, src *net.TCPConn, wait func()) {
	defer dst.CloseWrite()
	for buf := make([]byte, 32<<10); ; {
		n, err := src.Read(buf)
		wait()
		_, _ = dst.Write(buf[:n]) // if dst has gone, the other direction tells src
		if err != nil {
			return
		}
	}
}
