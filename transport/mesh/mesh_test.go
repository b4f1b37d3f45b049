// These tests use plain X25519 key exchange, because handshakes dominate their cost.
// TestConnectAndSend also covers the default hybrid key exchange.
//
//go:debug tlsmlkem=0

package mesh

import (
	"context"
	"crypto/tls"
	"errors"
	"log/slog"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/test/testmain"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

func TestMain(m *testing.M) { testmain.Run(m, 6) }

const testSecret = "correct horse battery staple"

// testTimeout limits waits for things that must happen. A passing test never waits that long.
const testTimeout = 30 * time.Second

// listen starts a mesh on a free loopback port, and closes it when the test ends.
func listen(t *testing.T, change func(*Config)) *control {
	t.Helper()
	cfg := Config{Secrets: []string{testSecret}, Bind: "127.0.0.1:0"}
	if change != nil {
		change(&cfg)
	}
	m, err := listenWith(quiet(cfg))
	must(t, err)
	t.Cleanup(func() { closeAtEnd(t, m) })
	return m
}

// quiet discards the log, unless c has a logger.
func quiet(c Config) Config {
	if c.Logger == nil {
		c.Logger = slog.New(slog.DiscardHandler)
	}
	return c
}

func connect(t *testing.T, a, b *control) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	must(t, a.Connect(ctx, b.Self()))
	waitUntil(t, b, "the acceptor's end of the link", func() bool { return b.linked(a.id()) })
}

// waitUntil waits for a change of m that makes ok true.
func waitUntil(t *testing.T, m *control, what string, ok func() bool) {
	t.Helper()
	timeout := time.After(testTimeout)
	for {
		changed := m.changed.Wait()
		if ok() {
			return
		}
		select {
		case <-changed:
		case <-timeout:
			t.Fatalf("timed out after %s waiting for %s", testTimeout, what)
		}
	}
}

func peerCount(m *control) int { return len(m.Peers()) }

// nextDown returns the first peer that goes down.
func nextDown(t *testing.T, events <-chan Event) PeerDown {
	t.Helper()
	timeout := time.After(testTimeout)
	for {
		select {
		case e := <-events:
			if down, ok := e.(PeerDown); ok {
				return down
			}
		case <-timeout:
			t.Fatalf("no peer went down in %s", testTimeout)
		}
	}
}

func TestConnectAndSend(t *testing.T) {
	tests := []struct {
		name   string
		debug  string
		change func(*Config)
		curve  tls.CurveID // the key exchange; zero without TLS
	}{
		{name: "default", debug: "tlsmlkem=1", change: func(*Config) {}, curve: tls.X25519MLKEM768},
		{name: "without ML-KEM", change: func(*Config) {}, curve: tls.X25519},
		{name: "insecure", change: withoutTLS, curve: 0},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			t.Setenv("GODEBUG", tt.debug)
			got := make(chan Message, 1)
			a := listen(t, tt.change)
			b := listen(t, func(c *Config) {
				tt.change(c)
				c.NodeName, c.Meta = "bob", map[string]string{"zone": "z1"}
			})
			HandleAll(t, b, map[string]Handler{"greet": func(_ context.Context, m Message) { got <- m }})
			connect(t, a, b)
			must(t, a.Send(t.Context(), b.Self(), "greet", []byte("hello")))
			m := <-got
			if m.From != a.Self() || m.Subject != "greet" || string(m.Data) != "hello" {
				t.Errorf("got %+v, want the greeting from %s", m, a.Self())
			}

			waitUntil(t, a, "the peer to be listed", func() bool { return peerCount(a) == 1 })
			p := a.Peers()[0]
			if p.Node != b.Self() || p.Node.Name() != "bob" || p.Meta["zone"] != "z1" ||
				!p.link.Session.Dialled || p.Instance != b.id().String() {
				t.Errorf("got peer %+v, want b as a dialled peer with its name, metadata and instance", p)
			}
			if curve := curveOf(a, b); curve != tt.curve {
				t.Errorf("got key exchange %s, want %s", curve, tt.curve)
			}
		})
	}
}

// curveOf returns the key exchange of a's link with b.
func curveOf(a, b *control) tls.CurveID { return a.peer(b.id()).Session.State().CurveID }

func is(target error) func(error) bool {
	return func(err error) bool { return errors.Is(err, target) }
}

func refusedWith(code contract.RefusalCode) func(error) bool {
	return func(err error) bool {
		var re *contract.RefusedError
		return errors.As(err, &re) && re.Code == code
	}
}

func TestNeverLinksToItself(t *testing.T) {
	m := listen(t, nil)
	if err := m.Connect(t.Context(), m.Self()); !errors.Is(err, transport.ErrSelf) {
		t.Errorf("own address: got %v, want ErrSelf", err)
	}
	// Behind a relay, only the handshake reveals that the address leads back to this node.
	r := startRelay(t, m.Addr().String(), nil)
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	if err := dialAt(ctx, m, r.addr()); !errors.Is(err, transport.ErrSelf) {
		t.Errorf("through a relay: got %v, want ErrSelf", err)
	}
}

func TestPeerDownReasons(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name     string
		end      func(a, b *control)
		want     Reason
		departed bool
	}{
		{name: "closed", end: func(_, b *control) { _ = b.Close() }, want: ReasonLeft, departed: true},
		{
			name: "disconnected by the peer",
			end:  func(a, b *control) { _ = b.Disconnect(context.Background(), a.Self()) },
			want: ReasonLeft, departed: true,
		},
		{name: "banned by the peer", end: func(a, b *control) { _ = b.Ban(a.Self()) }, want: ReasonUnwanted, departed: true},
		{
			name: "disconnected locally",
			end:  func(a, b *control) { _ = a.Disconnect(context.Background(), b.Self()) },
			want: ReasonUnwanted, departed: true,
		},
		{name: "broken", end: func(_, b *control) { breakLinks(b) }, want: ReasonLost, departed: false},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			a, b := listen(t, nil), listen(t, nil)
			events := a.Events(t.Context())
			connect(t, a, b)
			tt.end(a, b)
			if down := nextDown(t, events); down.Reason != tt.want || down.Peer.Node != b.Self() {
				t.Errorf("got %+v, want reason %s", down, tt.want)
			}
			if got := a.Snapshot().Ended[b.Self().Addr()].OnPurpose; got != tt.departed {
				t.Errorf("Departed = %v, want %v", got, tt.departed)
			}
			if err := a.Send(t.Context(), b.Self(), "s", nil); !errors.Is(err, ErrNoNode) {
				t.Errorf("Send: got %v, want ErrNoNode", err)
			}
		})
	}
}

// breakLinks closes the connections of m's links without a close frame.
func breakLinks(m *control) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range m.peers.ByID {
		_ = p.Session.Raw.Close()
	}
}

// A new instance at the same address is a different node. It comes up after the old one goes down.
func TestRestartAtTheSameAddress(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name string
		end  func(b *control) // frees the port
		want Reason
	}{
		{"after Close", func(b *control) { _ = b.Close() }, ReasonLeft},
		{"after a crash", crash, ReasonLost},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := newFakeNet() // another test could take a real port while it is free
				a, b := net.listen(t, 0, withSecret), net.listen(t, 1, withSecret)
				events := a.Events(t.Context())
				connect(t, a, b)
				tt.end(b)

				restarted := net.listen(t, 1, withSecret)
				connect(t, restarted, a)
				if down := nextDown(t, events); down.Reason != tt.want || down.Peer.Instance != b.id().String() {
					t.Errorf("got %+v, want reason %s", down, tt.want)
				}
				if p := a.Peers(); len(p) != 1 || p[0].Instance != restarted.id().String() ||
					p[0].Instance != a.Snapshot().Links[0].Instance {
					t.Errorf("got peers %+v and links %+v, want only the new instance", p, a.Snapshot().Links)
				}
			})
		})
	}
}

// crash simulates a killed process: m's listener and connections close without notice.
func crash(m *control) {
	_ = m.gate.Close()
	breakLinks(m)
}

// A new node can take the address of a host that has failed.
func TestNewcomerReplacesASilentNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newFakeNet()
		a, b := net.listen(t, 0, nil), net.listen(t, 1, nil)
		events := a.Events(t.Context())
		connect(t, a, b)
		synctest.Wait() // a frame that is still on its way would count as a sign of life
		cutOff(net, a, b)

		next := net.listen(t, 2, func(c *Config) { c.Advertise = b.Self().Addr() })
		connect(t, next, a)
		if down := nextDown(t, events); down.Reason != ReasonReplaced || down.Peer.Instance != b.id().String() {
			t.Errorf("got %+v, want reason %s", down, ReasonReplaced)
		}
		if p := a.Peers(); len(p) != 1 || p[0].Instance != next.id().String() {
			t.Errorf("got peers %+v, want only the newcomer", p)
		}
	})
}

func TestAddressConflict(t *testing.T) {
	t.Parallel()
	a, first := listen(t, nil), listen(t, nil)
	connect(t, a, first)
	second := listen(t, func(c *Config) { c.Advertise = first.Self().Addr() })
	events := a.Events(t.Context())
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	for range 3 {
		err := second.Connect(ctx, a.Self())
		if !refusedWith(contract.CodeAddressConflict)(err) || !strings.Contains(err.Error(), first.id().String()) ||
			!strings.Contains(err.Error(), second.id().String()) {
			t.Fatalf("got %v, want an address conflict that names both instances", err)
		}
	}
	if p := a.Peers(); len(p) != 1 || p[0].Instance != first.id().String() {
		t.Errorf("got peers %+v, want only the first node", p)
	}
	<-events // the snapshot
	select {
	case e := <-events:
		t.Errorf("unexpected event: %+v", e)
	default:
	}
}

func TestSilentPeerGoesDown(t *testing.T) {
	t.Parallel()
	a := listen(t, func(c *Config) { c.Heartbeat, c.DownAfter = 20*time.Millisecond, 200*time.Millisecond })
	b := listen(t, nil)
	events := a.Events(t.Context())
	var frozen sync.RWMutex
	r := startRelay(t, b.Addr().String(), pauseWhileLocked(&frozen))
	ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
	defer cancel()
	must(t, dialAt(ctx, a, r.addr()))
	frozen.Lock() // the relay stops forwarding
	defer frozen.Unlock()
	if down := nextDown(t, events); down.Reason != ReasonSilent {
		t.Errorf("got %+v, want reason %s", down, ReasonSilent)
	}
}

// Close can't wait for the handler that calls it. It returns errHandlerBusy, and the mesh is
// closed.
func TestCloseFromAHandler(t *testing.T) {
	t.Parallel()
	a, b := listen(t, nil), listen(t, nil)
	closed := make(chan error, 1)
	must(t, b.Handle("close", func(context.Context, Message) { closed <- b.Close() }))
	connect(t, a, b)
	must(t, a.Send(t.Context(), b.Self(), "close", nil))
	if err := <-closed; !errors.Is(err, errHandlerBusy) || !strings.Contains(err.Error(), `"close"`) {
		t.Errorf("Close: got %v, want errHandlerBusy and the subject", err)
	}
	if err := b.Connect(t.Context(), a.Self()); !errors.Is(err, ErrClosed) {
		t.Errorf("Connect after Close: got %v, want ErrClosed", err)
	}
	if err := b.Send(t.Context(), a.Self(), "s", nil); !errors.Is(err, ErrClosed) {
		t.Errorf("Send after Close: got %v, want ErrClosed", err)
	}
	if err := b.Broadcast(t.Context(), "s", nil); !errors.Is(err, ErrClosed) {
		t.Errorf("Broadcast after Close: got %v, want ErrClosed", err)
	}
}

// The errors of both sides name the cause.
func TestOnlyOneSideIsInsecure(t *testing.T) {
	t.Parallel()
	secret, insecure := listen(t, nil), listen(t, withoutTLS)
	for _, tt := range []struct{ from, to *control }{{secret, insecure}, {insecure, secret}} {
		if err := tt.from.Connect(t.Context(), tt.to.Self()); err == nil || !strings.Contains(err.Error(), "Insecure") {
			t.Errorf("got %v, want an error that mentions Insecure", err)
		}
	}
}

// A connection reset during the handshake may come from a killed node, so it isn't wire.ErrProtocol.
func TestResetIsNotAProtocolError(t *testing.T) {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(t, err)
	reset := make(chan struct{})
	go func() {
		defer close(reset)
		c, err := l.Accept()
		if err != nil {
			return
		}
		_, _ = c.Read(make([]byte, 1))
		_ = c.(*net.TCPConn).SetLinger(0) //nolint:forcetypeassert // the type is known
		_ = c.Close()
	}()
	err = listen(t, nil).Connect(t.Context(), transport.Node(l.Addr().String()))
	if err == nil || errors.Is(err, wire.ErrProtocol) {
		t.Errorf("got %v, want an error that isn't wire.ErrProtocol", err)
	}
	_ = l.Close()
	<-reset
}
