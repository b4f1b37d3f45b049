package mesh

import (
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"errors"
	"net"
	"os"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/auth"
	"github.com/libcluster-go/cluster/transport/mesh/internal/socket"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// An intruder is a member that writes frames by hand, so it can break the protocol.
type intruder struct {
	t    *testing.T
	mesh *control // supplies the secret and the TLS configuration
	wire.Hello
}

// newIntruder returns an intruder with the greatest possible instance, so the other side is the
// decider.
func newIntruder(t *testing.T) *intruder {
	t.Helper()
	m := listen(t, nil)
	i := &intruder{t: t, mesh: m, Hello: *m.self.Load()}
	for b := range i.Instance {
		i.Instance[b] = 0xff
	}
	i.Node, i.Addrs = "127.0.0.1:1", []string{"127.0.0.1:1"}
	return i
}

// prove opens a connection and proves the secret, but sends no hello.
func (i *intruder) prove(m *control) (net.Conn, error) {
	i.t.Helper()
	raw, err := net.Dial("tcp", m.Addr().String())
	must(i.t, err)
	i.t.Cleanup(func() { _ = raw.Close() })
	s, err := i.mesh.auth.Client(i.t.Context(), socket.NewConn(i.t.Context(), raw), auth.Link, "", i.mesh.auth.Keys()[0])
	if err != nil {
		return nil, err
	}
	return s.Conn, nil
}

// link completes a handshake with m.
func (i *intruder) link(m *control) (net.Conn, error) {
	i.t.Helper()
	conn, err := i.prove(m)
	if err != nil {
		return nil, err
	}
	if err := writeFrame(conn, wire.TypeHello, i.Encode()); err != nil {
		return nil, err
	}
	_, _, err = wire.Read(conn, wire.MaxText)
	return conn, err
}

// Messages that a peer sends after Disconnect are dropped.
func TestNothingIsDeliveredAfterADisconnect(t *testing.T) {
	t.Parallel()
	var handled atomic.Int64
	m := listen(t, nil)
	HandleAll(t, m, map[string]Handler{"s": func(context.Context, Message) { handled.Add(1) }})
	i := newIntruder(t)
	conn, err := i.link(m)
	must(t, err)
	send := func() error {
		return writeFrame(conn, wire.TypeMessage, []byte{1}, []byte("s\x00\x00"), []byte("data"))
	}
	must(t, send())
	eventually(t, "the first message", func() bool { return handled.Load() == 1 })
	must(t, cutLink(m, i.Node))
	for send() == nil { // until the connection is closed
		time.Sleep(time.Millisecond)
	}
	if handled.Load() != 1 || m.Snapshot().Traffic.Dropped == 0 {
		t.Errorf("got %d handled and %d dropped messages, want 1 and at least 1", handled.Load(), m.Snapshot().Traffic.Dropped)
	}
}

// The kernel of a killed process may still retransmit on a link that has ended here.
func TestLateMessagesDoNotFailClose(t *testing.T) {
	t.Parallel()
	m, i := listen(t, func(*Config) {}), newIntruder(t)
	conn, err := i.link(m)
	must(t, err)
	eventually(t, "the link", func() bool { return peerCount(m) == 1 })
	must(t, cutLink(m, i.Node))

	closed := make(chan error)
	go func() { closed <- m.Close() }()
	for writeFrame(conn, wire.TypeMessage, []byte{1}, []byte("s\x00\x00"), []byte("data")) == nil {
		time.Sleep(time.Millisecond)
	}
	must(t, <-closed)
}

// The limit holds even if all handshakes have passed the early check.
func TestMaxPeersWithConcurrentHandshakes(t *testing.T) {
	t.Parallel()
	const handshakes = 5
	m := listen(t, func(c *Config) { withoutTLS(c); c.MaxPeers = 1 })
	var checked, done sync.WaitGroup
	checked.Add(handshakes)
	for n := range handshakes {
		l, err := net.Listen("tcp", "127.0.0.1:0")
		must(t, err)
		h := *m.self.Load()
		h.Instance = wire.Instance{byte(n + 1)}
		h.Node = transport.Node(l.Addr().String())
		h.Addrs = []string{string(h.Node)}
		done.Go(func() {
			c, err := l.Accept()
			if err != nil {
				t.Error(err)
				checked.Done()
				return
			}
			defer c.Close()
			_, _, _ = wire.Read(c, 1+wire.ProofSize)
			_ = writeFrame(c, wire.TypeAnswer, make([]byte, wire.ProofSize), h.Encode())
			_, _, _ = wire.Read(c, wire.MaxHello)
			checked.Done()
			checked.Wait()
			_ = writeFrame(c, wire.TypeWelcome)
			_, _, _ = wire.Read(c, wire.MaxHello) // wait for the link's first frame or its end
		})

		done.Go(func() {
			ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
			defer cancel()
			_ = dialAt(ctx, m, string(h.Node))
			_ = l.Close()
			m.mu.Lock()
			defer m.mu.Unlock()
			if n := len(m.peers.ByID); n > 1 {
				t.Errorf("got %d peers, want at most 1", n)
			}
		})
	}
	done.Wait()
}

// A newcomer claims the address of a live peer. It doesn't replace that peer, even if the dial
// times out before the peer answers the probe.
func TestConflictWaitsForTheProbe(t *testing.T) {
	for _, timeout := range []time.Duration{100 * time.Millisecond, 10 * time.Second} {
		t.Run(timeout.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := newFakeNet()
				a, b := net.listen(t, 0, nil), net.listen(t, 1, nil)
				connect(t, a, b)
				c := net.listen(t, 2, func(c *Config) { c.Advertise = "10.0.0.2 " + b.Self().Addr() })
				events := a.Events(t.Context())
				cutOff(net, a, b)
				time.AfterFunc(400*time.Millisecond, net.heal) // delays b's answer to the probe
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				if err := dialAt(ctx, a, c.Self().Addr()); err == nil {
					t.Error("the dial of the newcomer succeeded, want an error")
				}
				time.Sleep(time.Second)
				wantNoEvents(t, events)
			})
		})
	}
}

// The time until an eviction doesn't depend on the heartbeat.
func TestEvictionDeadline(t *testing.T) {
	t.Parallel()
	for _, heartbeat := range []time.Duration{5 * time.Second, 5 * time.Minute} {
		t.Run(heartbeat.String(), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := newFakeNet()
				var last atomic.Int64
				a := net.listen(t, 0, func(c *Config) {
					withSecret(c)
					c.Heartbeat = heartbeat
				})
				HandleAll(t, a, map[string]Handler{"s": func(context.Context, Message) { last.Store(time.Now().UnixNano()) }})

				thief := net.listen(t, 1, withSecret)
				connect(t, thief, a)
				time.Sleep(1234 * time.Millisecond)
				began := time.Now()
				must(t, a.SetSecrets([]string{nextSecret}))
				for time.Since(began) < time.Minute {
					_ = thief.Send(t.Context(), a.Self(), "s", nil)
					time.Sleep(10 * time.Millisecond)
				}
				if d := time.Unix(0, last.Load()).Sub(began); d > proveWithin || d < proveWithin/2 {
					t.Errorf("the thief's last message arrived %s after SetSecrets, want %s to %s", d, proveWithin/2, proveWithin)
				}
			})
		})
	}
}

// A peer can't acquire a name that isn't in its certificate by dialling first.
func TestNameIsVerifiedForAnIncomingLink(t *testing.T) {
	ours := newAuthority(t)
	a := listen(t, func(c *Config) {
		withTLS(ours.config(t, "a"))(c)
		c.Lookup = staticResolver{"web": loopbackOnly(), "evil": loopbackOnly()}.LookupNetIP
	})

	evil := listen(t, withTLS(ours.config(t, "evil")))
	name := func(host string) transport.Node {
		return transport.Node(strings.Replace(string(evil.Self()), "127.0.0.1", host, 1))
	}
	for _, linked := range []bool{false, true} {
		if linked {
			connect(t, evil, a)
		}
		if err := a.Connect(t.Context(), name("web")); !refusedWith(contract.CodeTLS)(err) {
			t.Errorf("linked %v: got %v, want code %s", linked, err, contract.CodeTLS)
		}
	}
	if err := a.Connect(t.Context(), name("evil")); err != nil {
		t.Errorf("Connect to the name in the certificate: %v", err)
	}
	if got := peersNamed(a, name("web")); len(got) > 0 {
		t.Errorf("a name that isn't in the certificate refers to %v, want no peer", got)
	}
}

// Ban also stops a handshake that has already been approved.
func TestBanDuringAHandshake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newFakeNet()
		a, b := net.listen(t, 0, nil), net.listen(t, 1, nil)
		a.dialer.Connect = network{dial: a.dialer.Connect}.withWriteHook(func(frame []byte) {
			if wire.Type(frame[0]) == wire.TypeHello {
				must(t, a.Ban(b.Self()))
			}
		}).dial
		err := a.Connect(t.Context(), b.Self())
		if synctest.Wait(); !errors.Is(err, contract.ErrUnwanted) || peerCount(a)+peerCount(b) > 0 {
			t.Errorf("got %v with %d and %d peers, want ErrUnwanted and no peers", err, peerCount(a), peerCount(b))
		}
	})
}

// FuzzLink checks that the mesh survives any frames from a peer, and frees the link's memory.
func FuzzLink(f *testing.F) {
	for kind := range wire.Type(255) {
		if !kind.Known() && !(kind - 1).Known() { // one unknown type after each known one is enough
			continue
		}
		for _, payload := range []string{"", "\x01sabcdef", "12345678\x01s0123456789", strings.Repeat("\x00", 32)} {
			f.Add(wire.Append(nil, kind, []byte(payload)))
		}
	}
	for _, frame := range specFrames(f) {
		f.Add(frame)
	}

	large := wire.Append(nil, wire.TypeLarge,
		wire.Large{Type: wire.TypeMessage, Length: 70_000, NeedsReservation: true, Subject: "s"}.Encode())
	f.Add(wire.Append(large, wire.TypePart, []byte("\x00\x00\x00\x00\x01sdata")))
	net := newFakeNet()
	m := net.listen(f, 1, nil)
	must(f, m.Respond("s", echo))
	hello := wire.Hello{Min: wire.Version, Max: wire.Version, Node: nodeAt(2)}
	f.Fuzz(func(t *testing.T, frames []byte) {
		conn, err := net.connect(t.Context(), hostIP(2), m.Self().Addr())
		must(t, err)
		s, err := m.auth.Client(t.Context(), socket.NewConn(t.Context(), conn), auth.Link, "", nil)
		must(t, err)
		rand.Read(hello.Instance[:])
		must(t, s.AskForLink(&hello))
		_, _ = conn.Write(frames)
		_ = conn.Close()
		waitUntil(t, m, "the link to end", func() bool { return peerCount(m) == 0 })
		eventually(t, "the receive budget to be released", func() bool { return m.held() == 0 })
	})
}

// specFrames returns the frames of SPEC.md's vectors, which have a valid one of each type.
func specFrames(t testing.TB) (frames [][]byte) {
	t.Helper()
	text, err := os.ReadFile("internal/testdata/vectors.json")
	must(t, err)
	var vectors struct{ Frames []struct{ Hex string } }
	must(t, json.Unmarshal(text, &vectors))

	for _, v := range vectors.Frames {
		frame, err := hex.DecodeString(v.Hex)
		must(t, err)
		frames = append(frames, frame)
	}
	return frames
}
