package memberlist_test

import (
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"sync"
	"testing"
	"time"

	swim "github.com/hashicorp/memberlist"
	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/transport"

	"github.com/libcluster-go/cluster/transport/memberlist"
)

const (
	secret = "only these tests know it"
	// lastProbe is how long memberlist may keep probing a node after it has been shut down.
	lastProbe = 10 * time.Second
)

// A network connects the nodes of one test. Packets and connections between its sides
// vanish, as they do when a cable is cut.
type network struct {
	mu    sync.Mutex
	hosts map[string]*host
	sides map[string]int // by address; the others are on side 0
}

func newNetwork(t testing.TB) *network {
	t.Helper()
	t.Cleanup(func() { time.Sleep(lastProbe) }) // after the nodes are closed
	return &network{hosts: map[string]*host{}, sides: map[string]int{}}
}

// node returns the name of a node.
func node(i int) transport.Node {
	return transport.Node(fmt.Sprintf("10.0.%d.%d:4370", i/250, i%250+1))
}

// put puts a node on a side.
func (w *network) put(n transport.Node, side int) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.sides[string(n)] = side
}

// start starts a node. It has the settings of memberlist for real networks.
func (w *network) start(t testing.TB, i int, change func(*memberlist.Config)) *memberlist.Transport {
	t.Helper()
	c := memberlist.Config{
		Secrets: []string{secret}, Logger: slog.New(slog.DiscardHandler),
		Settings: func(c *swim.Config) { c.Transport = w.host(string(node(i))) },
	}
	if change != nil {
		change(&c)
	}
	m, err := memberlist.Listen(c)
	testutil.Must(t, err)
	t.Cleanup(func() { _ = m.Close() })
	return m
}

func (w *network) host(addr string) *host {
	w.mu.Lock()
	defer w.mu.Unlock()
	h := &host{w, addr, make(chan *swim.Packet, 1024), make(chan net.Conn), make(chan struct{})}
	w.hosts[addr] = h
	return h
}

// A host is a [swim.Transport] on a network.
type host struct {
	network *network
	addr    string
	packets chan *swim.Packet
	streams chan net.Conn
	down    chan struct{}
}

// reach returns the host with an address, if there is one, and whether it is on this side.
func (h *host) reach(addr string) (to *host, sameSide bool) {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	return h.network.hosts[addr], h.network.sides[addr] == h.network.sides[h.addr]
}

func (h *host) FinalAdvertiseAddr(string, int) (net.IP, int, error) {
	a := netip.MustParseAddrPort(h.addr)
	return a.Addr().AsSlice(), int(a.Port()), nil
}

func (h *host) WriteTo(b []byte, addr string) (time.Time, error) {
	if to, sameSide := h.reach(addr); to != nil && sameSide {
		select {
		case to.packets <- &swim.Packet{Buf: b, From: net.UDPAddrFromAddrPort(netip.MustParseAddrPort(h.addr)), Timestamp: time.Now()}:
		default: // UDP drops packets, too
		}
	}
	return time.Now(), nil
}

func (h *host) DialTimeout(addr string, timeout time.Duration) (net.Conn, error) {
	to, sameSide := h.reach(addr)
	if !sameSide {
		time.Sleep(timeout)
		return nil, errors.New("i/o timeout")
	}
	if to == nil {
		return nil, errors.New("connection refused")
	}
	near, far := net.Pipe()
	select {
	case to.streams <- far:
		return near, nil
	case <-to.down:
		return nil, errors.New("connection refused")
	}
}

func (h *host) PacketCh() <-chan *swim.Packet { return h.packets }
func (h *host) StreamCh() <-chan net.Conn     { return h.streams }

func (h *host) Shutdown() error {
	h.network.mu.Lock()
	defer h.network.mu.Unlock()
	delete(h.network.hosts, h.addr)
	close(h.down)
	return nil
}
