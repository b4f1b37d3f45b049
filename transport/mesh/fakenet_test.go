package mesh

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"os"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/signal"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/address"
)

// A fakeNet is a network of hosts in virtual time, for the bubbles of
// testing/synctest. What goes between two hosts that are cut apart waits, as TCP
// sends it again. A test that cuts heals before it ends.
type fakeNet struct {
	healed    signal.Signal
	perSecond int           // bytes that a line takes, each way; zero for all at once
	lag       time.Duration // from when something is written until it is read
	written   atomic.Int64

	mu        sync.Mutex
	listeners map[netip.AddrPort]*fakeListener
	balanced  map[netip.AddrPort][]netip.AddrPort // the next first
	cut       map[[2]netip.Addr]bool
	dials     []fakeDial
	nextPort  uint16
}

// A fakeDial is an attempt to connect.
type fakeDial struct {
	at       time.Time
	from, to netip.AddrPort
	answered bool
}

func newFakeNet() *fakeNet {
	return &fakeNet{listeners: map[netip.AddrPort]*fakeListener{}, balanced: map[netip.AddrPort][]netip.AddrPort{}, cut: map[[2]netip.Addr]bool{}, nextPort: 30000}
}

// hostIP is the address of the i-th host.
func hostIP(i int) netip.Addr { return netip.AddrFrom4([4]byte{10, 0, byte(i >> 8), byte(i)}) }

// nodeAt is the node on the i-th host.
func nodeAt(i int) transport.Node {
	return transport.Node(netip.AddrPortFrom(hostIP(i), Port).String())
}

// listen starts a mesh on the i-th host, at port 4370. It is an insecure one unless
// change gives it secrets or certificates, as TLS is most of what such a test costs.
func (f *fakeNet) listen(t testing.TB, i int, change func(*Config)) *Mesh {
	t.Helper()
	cfg := Config{Bind: netip.AddrPortFrom(hostIP(i), Port).String()}
	if change != nil {
		change(&cfg)
	}
	cfg.Insecure = len(cfg.Secrets) == 0 && cfg.TLS == nil
	m, err := listenOn(f.host(hostIP(i)), quiet(cfg))
	must(t, err)
	t.Cleanup(func() {
		if err := m.Close(); err != nil {
			t.Error(err)
		}
	})
	return m
}

// A roamer is a host whose address can change.
type roamer struct {
	net *fakeNet
	mu  sync.Mutex
	ip  netip.Addr
}

func (r *roamer) addr() netip.Addr {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.ip
}

// move gives the host another address. What was connected with the old one is cut off.
func (r *roamer) move(ip netip.Addr) {
	r.mu.Lock()
	old := r.ip
	r.ip = ip
	r.mu.Unlock()
	r.net.mu.Lock()
	defer r.net.mu.Unlock()
	at := netip.AddrPortFrom(old, Port)
	r.net.listeners[netip.AddrPortFrom(ip, Port)] = r.net.listeners[at]
	delete(r.net.listeners, at)
	for i := range 10 {
		r.net.cut[fakePair(old, hostIP(i))] = true
	}
}

// network is the network as the host sees it, when it listens on all addresses.
func (r *roamer) network() network {
	return network{
		machine: func() *address.Machine { return r.net.host(r.addr()).machine() },
		listen: func(context.Context, string) (net.Listener, error) {
			l, err := r.net.open(netip.AddrPortFrom(r.addr(), Port).String())
			return everywhere{l}, err
		},
		dial: func(ctx context.Context, addr string, _ bool) (net.Conn, error) {
			return r.net.connect(ctx, r.addr(), addr)
		},
	}
}

// everywhere is a listener on all addresses.
type everywhere struct{ net.Listener }

func (everywhere) Addr() net.Addr { return &net.TCPAddr{IP: net.IPv6zero, Port: Port} }

// host is the network as one host sees it.
func (f *fakeNet) host(ip netip.Addr) network {
	return network{
		machine: func() *address.Machine {
			return &address.Machine{Interfaces: []address.Interface{{Name: "eth0", Addrs: []netip.Addr{ip}}}, Route: func(netip.Addr) netip.Addr { return ip }}
		},
		listen: func(_ context.Context, addr string) (net.Listener, error) { return f.open(addr) },
		dial:   func(ctx context.Context, addr string, _ bool) (net.Conn, error) { return f.connect(ctx, ip, addr) },
	}
}

func (f *fakeNet) open(addr string) (net.Listener, error) {
	at, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.listeners[at] != nil {
		return nil, errors.New("address already in use")
	}
	l := &fakeListener{net: f, at: at, conns: make(chan net.Conn), done: make(chan struct{})}
	f.listeners[at] = l
	return l, nil
}

func (f *fakeNet) connect(ctx context.Context, from netip.Addr, addr string) (net.Conn, error) {
	to, err := netip.ParseAddrPort(addr)
	if err != nil {
		return nil, err
	}
	f.mu.Lock()
	f.nextPort++
	local := netip.AddrPortFrom(from, f.nextPort)
	dial := len(f.dials)
	f.dials = append(f.dials, fakeDial{at: time.Now(), from: local, to: to})
	f.mu.Unlock()
	if err := f.waitForPath(ctx.Done(), from, to.Addr()); err != nil {
		return nil, context.Cause(ctx)
	}
	f.mu.Lock()
	if all := f.balanced[to]; len(all) > 0 {
		f.balanced[to], to = append(all[1:], all[0]), all[0]
	}
	l := f.listeners[to]
	f.mu.Unlock()
	if l == nil {
		return nil, fmt.Errorf("%s: connection refused", addr)
	}
	a, b := fakePipe()
	select {
	case l.conns <- &fakeConn{Conn: b, net: f, local: to, remote: local, done: make(chan struct{})}:
		f.mu.Lock()
		f.dials[dial].answered = true
		f.mu.Unlock()
		return &fakeConn{Conn: a, net: f, local: local, remote: to, done: make(chan struct{})}, nil
	case <-l.done:
		return nil, fmt.Errorf("%s: connection refused", addr)
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// waitForPath waits until two hosts aren't cut apart.
func (f *fakeNet) waitForPath(done <-chan struct{}, a, b netip.Addr) error {
	for {
		healed := f.healed.Wait()
		f.mu.Lock()
		cut := f.cut[fakePair(a, b)]
		f.mu.Unlock()
		if !cut {
			return nil
		}
		select {
		case <-healed:
		case <-done:
			return os.ErrDeadlineExceeded
		}
	}
}

func fakePair(a, b netip.Addr) [2]netip.Addr {
	if b.Less(a) {
		a, b = b, a
	}
	return [2]netip.Addr{a, b}
}

// split cuts hosts of different groups apart.
func (f *fakeNet) split(groups ...[]*Mesh) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for i, g := range groups {
		for _, other := range groups[i+1:] {
			for _, a := range g {
				for _, b := range other {
					f.cut[fakePair(a.address.Listen.Addr(), b.address.Listen.Addr())] = true
				}
			}
		}
	}
}

// blackHoles are n nodes from which the i-th host gets no answer, until heal.
func (f *fakeNet) blackHoles(i, n int) (holes []transport.Node) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for k := range n {
		f.cut[fakePair(hostIP(i), hostIP(1000+k))] = true
		holes = append(holes, nodeAt(1000+k))
	}
	return holes
}

// heal joins all hosts again.
func (f *fakeNet) heal() {
	f.mu.Lock()
	clear(f.cut)
	f.mu.Unlock()
	f.healed.Ring()
}

// dialled returns the attempts since a time.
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

type fakeListener struct {
	net   *fakeNet
	at    netip.AddrPort
	conns chan net.Conn
	once  sync.Once
	done  chan struct{}
}

func (l *fakeListener) Accept() (net.Conn, error) {
	select {
	case c := <-l.conns:
		return c, nil
	case <-l.done:
		return nil, net.ErrClosed
	}
}

func (l *fakeListener) Close() error {
	l.once.Do(func() {
		l.net.mu.Lock()
		delete(l.net.listeners, l.at)
		l.net.mu.Unlock()
		close(l.done)
	})
	return nil
}

func (l *fakeListener) Addr() net.Addr { return net.TCPAddrFromAddrPort(l.at) }

type fakeConn struct {
	net.Conn
	net           *fakeNet
	local, remote netip.AddrPort
	once          sync.Once
	done          chan struct{}
}

func (c *fakeConn) Write(b []byte) (int, error) {
	if err := c.net.waitForPath(c.done, c.local.Addr(), c.remote.Addr()); err != nil {
		return 0, err
	}
	c.net.written.Add(int64(len(b)))
	if c.net.perSecond > 0 {
		time.Sleep(time.Duration(len(b)) * time.Second / time.Duration(c.net.perSecond))
	}
	return c.Conn.Write(b)
}

func (c *fakeConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	if c.net.lag > 0 {
		time.Sleep(c.net.lag)
	}
	return n, err
}

// CloseWrite is seen by the other end once that has read all, as a FIN is.
func (c *fakeConn) CloseWrite() error {
	if err := c.net.waitForPath(c.done, c.local.Addr(), c.remote.Addr()); err != nil {
		return err
	}
	return c.Conn.(halves).out.Close() //nolint:forcetypeassert // it is one
}

// SetDeadline ends what waits for a path too, once it has passed.
func (c *fakeConn) SetDeadline(t time.Time) error {
	switch wait := time.Until(t); {
	case t.IsZero():
	case wait <= 0: // a timer that is due at once in a bubble can crash the race detector
		c.end()
	default:
		time.AfterFunc(wait, c.end)
	}
	return c.Conn.SetDeadline(t)
}

func (c *fakeConn) end() { c.once.Do(func() { close(c.done) }) }

// Close is seen by the other end once there is a path.
func (c *fakeConn) Close() error {
	c.end()
	_ = c.Conn.SetDeadline(time.Unix(1, 0))
	go func() {
		_ = c.net.waitForPath(nil, c.local.Addr(), c.remote.Addr())
		_ = c.Conn.Close()
	}()
	return nil
}

func (c *fakeConn) LocalAddr() net.Addr  { return net.TCPAddrFromAddrPort(c.local) }
func (c *fakeConn) RemoteAddr() net.Addr { return net.TCPAddrFromAddrPort(c.remote) }

// halves are an end of two pipes, one for each way, of which each can be closed alone.
type halves struct {
	net.Conn
	out net.Conn
}

func fakePipe() (a, b net.Conn) {
	in1, out1 := net.Pipe()
	in2, out2 := net.Pipe()
	return halves{in1, out2}, halves{in2, out1}
}

func (h halves) Write(b []byte) (int, error)        { return h.out.Write(b) }
func (h halves) SetWriteDeadline(t time.Time) error { return h.out.SetWriteDeadline(t) }
func (h halves) SetDeadline(t time.Time) error {
	return errors.Join(h.Conn.SetDeadline(t), h.out.SetDeadline(t))
}

func (h halves) Close() error { return errors.Join(h.out.Close(), h.Conn.Close()) }
