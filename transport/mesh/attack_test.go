package mesh

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/auth"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// An attacker can reach the port but knows no secret. It uses a self-signed certificate, like any
// node that authenticates with secrets.
type attacker struct {
	t   *testing.T
	tls *tls.Config
}

func newAttacker(t *testing.T) *attacker {
	t.Helper()
	c, err := auth.SelfSigned()
	must(t, err)
	return &attacker{t, c}
}

// dial opens a connection and does the TLS handshake.
func (a *attacker) dial(m *control) *tls.Conn {
	a.t.Helper()
	raw, err := net.Dial("tcp", m.Addr().String())
	must(a.t, err)
	a.t.Cleanup(func() { _ = raw.Close() })
	conn := tls.Client(raw, a.tls)
	must(a.t, conn.Handshake())
	return conn
}

// accept makes m dial the attacker, and completes the TLS handshake. The channel receives the
// result of m's dial.
func (a *attacker) accept(m *control) (*tls.Conn, <-chan error) {
	a.t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	must(a.t, err)
	dialled := make(chan error, 1)
	go func() { dialled <- dialAt(context.Background(), m, l.Addr().String()) }()
	raw, err := l.Accept()
	must(a.t, err)
	_ = l.Close()
	a.t.Cleanup(func() { _ = raw.Close() })
	conn := tls.Server(raw, a.tls)
	must(a.t, conn.Handshake())
	return conn, dialled
}

// wantRefused checks that conn delivers the fixed refusal, which has no reason, and then ends.
func wantRefused(t *testing.T, what string, conn net.Conn) {
	t.Helper()
	kind, payload, err := wire.Read(conn, wire.MaxHello)
	if err != nil || kind != wire.TypeRefuse || !bytes.Equal(payload, []byte{0, 0}) {
		t.Errorf("%s: got type %d with %q, %v; want the fixed refusal", what, kind, payload, err)
	}
	if _, err := io.ReadAll(conn); err != nil {
		t.Errorf("%s: read after the refusal: got %v, want EOF", what, err)
	}
}

// readProof reads a dialler's first frame.
func readProof(t *testing.T, conn net.Conn) []byte {
	t.Helper()
	kind, payload, err := wire.Read(conn, 1+wire.ProofSize)
	if err != nil || kind != wire.TypeProof {
		t.Fatalf("got type %d, %v; want a proof", kind, err)
	}
	return payload
}

// A relay that terminates TLS on both sides and forwards every frame is refused, because proofs are
// bound to their connections.
func TestManInTheMiddleIsRefused(t *testing.T) {
	a, b := listen(t, nil), listen(t, nil)
	evil := newAttacker(t)
	fromA, dialled := evil.accept(a)
	toB := evil.dial(b)
	var relay sync.WaitGroup
	for _, pair := range [][2]*tls.Conn{{fromA, toB}, {toB, fromA}} {
		relay.Go(func() {
			_, _ = io.Copy(pair[1], pair[0])
			_ = pair[1].Close()
		})
	}
	if err := <-dialled; !errors.Is(err, contract.ErrWrongSecret) {
		t.Errorf("the dialler: got %v, want contract.ErrWrongSecret", err)
	}
	relay.Wait()
	if peerCount(a)+peerCount(b) > 0 {
		t.Error("the nodes linked through the relay")
	}
}

// Neither the recorded bytes of a connection nor its proof are valid on another connection.
func TestReplayIsRefused(t *testing.T) {
	a, b := listen(t, nil), listen(t, nil)
	var recorded lockedBytes
	r := startRecorder(t, b.Addr().String(), nil, recorded.write)
	must(t, dialAt(t.Context(), a, r.addr()))
	waitUntil(t, b, "the genuine link", func() bool { return peerCount(b) == 1 })
	conn, err := net.Dial("tcp", b.Addr().String())
	must(t, err)
	defer conn.Close()
	_ = conn.SetDeadline(time.Now().Add(testTimeout))
	if _, err := conn.Write(recorded.bytes()); err != nil {
		t.Fatal(err)
	}
	_, _ = io.Copy(io.Discard, conn) // until it is closed

	evil := newAttacker(t)
	fromA, _ := evil.accept(a)
	proof := readProof(t, fromA)
	toB := evil.dial(b)
	must(t, writeFrame(toB, wire.TypeProof, proof))
	wantRefused(t, "a proof from another connection", toB)
	if n := peerCount(b); n != 1 {
		t.Errorf("got %d peers, want 1", n)
	}
}

// A node refuses its own proof, both as the answer to its dial and on an incoming connection.
func TestReflectedProofIsRefused(t *testing.T) {
	a := listen(t, nil)
	evil := newAttacker(t)
	fromA, dialled := evil.accept(a)
	proof := readProof(t, fromA)
	must(t, writeFrame(fromA, wire.TypeAnswer, proof[1:], a.self.Load().Encode()))
	if err := <-dialled; !errors.Is(err, contract.ErrWrongSecret) {
		t.Errorf("the dialler: got %v, want contract.ErrWrongSecret", err)
	}

	toA := evil.dial(a)
	must(t, writeFrame(toA, wire.TypeProof, proof))
	wantRefused(t, "its own proof", toA)
}

// A client without a secret learns nothing about the node.
func TestNothingIsRevealedBeforeAProof(t *testing.T) {
	t.Parallel()
	a := listen(t, func(c *Config) { c.NodeName, c.HandshakeTimeout = "a-secret-name", 2*time.Second })
	tests := map[string]func(conn *tls.Conn){
		"a wrong proof": func(c *tls.Conn) {
			_ = writeFrame(c, wire.TypeProof, append([]byte{byte(auth.Link)}, make([]byte, wire.ProofSize)...))
		},
		"a short proof": func(c *tls.Conn) { _ = writeFrame(c, wire.TypeProof, []byte{byte(auth.Link)}) },
		"another kind": func(c *tls.Conn) {
			_ = writeFrame(c, wire.TypeProof, append([]byte{'S'}, make([]byte, wire.ProofSize)...))
		},
		"a hello instead of a proof": func(c *tls.Conn) { _ = writeFrame(c, wire.TypeHello, []byte("hello")) },
	}

	for name, send := range tests {
		t.Run(name, func(t *testing.T) {
			conn := newAttacker(t).dial(a)
			send(conn)
			wantRefused(t, name, conn)
		})
	}

	t.Run("silence", func(t *testing.T) {
		conn := newAttacker(t).dial(a)
		if b, _ := io.ReadAll(conn); len(b) > 0 {
			t.Errorf("the node sent %q, want nothing", b)
		}
	})
}

type lockedBytes struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (l *lockedBytes) write(b []byte) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.b.Write(b)
}

func (l *lockedBytes) bytes() []byte {
	l.mu.Lock()
	defer l.mu.Unlock()
	return bytes.Clone(l.b.Bytes())
}

// Every member learns the others' instances from peers frames. Claiming one of them doesn't
// redirect that node's messages.
func TestInstanceCannotBeHijacked(t *testing.T) {
	t.Parallel()
	ca := newAuthority(t)
	verify := func(s tls.ConnectionState, n transport.Node) error {
		return s.PeerCertificates[0].VerifyHostname(n.Name())
	}
	node := func(name string) *control {
		return listen(t, func(c *Config) {
			withTLS(ca.config(t, name))(c)
			c.NodeName, c.VerifyPeer = name, verify
		})
	}

	a, b, c := node("a"), node("b"), node("c")
	impersonate(a, wire.Instance{1}) // makes a the decider
	connect(t, b, a)
	impersonate(c, b.id()) // c keeps its own certificate and name
	_ = dialAt(t.Context(), c, a.Self().Addr())
	if got := a.peer(b.id()).Session.State().PeerCertificates[0].DNSNames[0]; got != "b" {
		t.Errorf("the link with b has the certificate of %s, want b", got)
	}
}

// Without VerifyPeer, a member can take the address of a node that is restarting.
func TestFirstClaimToAnAddressWins(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newFakeNet()
		a, node := net.listen(t, 0, nil), net.listen(t, 1, nil)
		connect(t, a, node)
		must(t, node.Close())
		member := net.listen(t, 2, func(c *Config) { c.Advertise = fmt.Sprint(hostIP(2), " ", hostIP(1)) })
		connect(t, member, a)
		restarted := net.listen(t, 1, nil)
		if err := restarted.Connect(t.Context(), a.Self()); !refusedWith(contract.CodeAddressConflict)(err) {
			t.Errorf("Connect from the restarted node: got %v, want code %s", err, contract.CodeAddressConflict)
		}
		if err := a.Connect(t.Context(), restarted.Self()); err != nil {
			t.Error(err)
		}
		if got := peersNamed(a, restarted.Self()); len(got) != 1 || got[0] != member.Self() {
			t.Errorf("the address refers to %v, want %s", got, member.Self())
		}
		must(t, member.Close())
		connect(t, restarted, a)
	})
}
