package specpeer

import (
	"crypto/ed25519"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"math/big"
	"net"
	"time"
)

const (
	handshakeTimeout = 5 * time.Second
	codeDuplicate    = 6

	// maxMessage is so small that nobody may send this node a large message.
	maxMessage  = 32 << 10
	maxRequests = 64
	window      = 1 << 20
)

func tlsConfig() (*tls.Config, error) {
	public, private, err := ed25519.GenerateKey(nil)
	if err != nil {
		return nil, err
	}

	template := &x509.Certificate{SerialNumber: big.NewInt(1)}
	der, err := x509.CreateCertificate(nil, template, template, public, private)
	return &tls.Config{
		MinVersion: tls.VersionTLS13, NextProtos: []string{"libcluster/1"}, SessionTicketsDisabled: true,
		Certificates:       []tls.Certificate{{Certificate: [][]byte{der}, PrivateKey: private}},
		InsecureSkipVerify: true, //nolint:gosec // the proofs authenticate
	}, err
}

// prove returns a proof for a link's connection.
func (p *Peer) prove(conn *tls.Conn, label, extra string) string {
	state := conn.ConnectionState()
	ekm, _ := state.ExportKeyingMaterial("EXPORTER-cluster-mesh-v1", []byte("L"), 32)
	key, _ := hkdf.Key(sha256.New, []byte(p.Secret), nil, "cluster mesh proof v1", 32)

	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(label + "L" + string(ekm) + extra))
	return string(mac.Sum(nil))
}

func (p *Peer) hello() string {
	p.mu.Lock()
	defer p.mu.Unlock()

	limits := U32(maxMessage) + U32(window) + U32(window) + U32(maxRequests)
	return U16(1) + U16(1) + p.Instance + String("") + String(p.Node) + List(address(p.Node)) + limits +
		Block(p.record) + p.Growth
}

// A hello is how a peer has introduced itself in the handshake, with its flow-control limits.
type hello struct {
	Member

	window, maxRequests int
}

func parseHello(payload string) (m hello) {
	r := reader{payload}
	r.take(4)
	m.Instance = r.take(16)
	r.string()
	m.Node = r.string()
	r.list()
	r.take(4)
	m.window = max(int(r.number(4)), 1)
	r.take(4)
	m.maxRequests = min(max(int(r.number(4)), 1), 1<<20)
	m.Record = r.block()
	return m
}

// exchange sends a frame, and reads one of the wanted type.
func exchange(conn net.Conn, kind int, payload string, want int) (string, error) {
	if _, err := conn.Write(frame(kind, payload)); err != nil {
		return "", err
	}

	got, answer, err := readFrame(conn)
	if err == nil && got != want {
		err = fmt.Errorf("got a frame of type %d, %q; want type %d", got, answer, want)
	}
	return answer, err
}

// dial does the dialler's side of the handshake.
func (p *Peer) dial(conn *tls.Conn) error {
	if err := conn.HandshakeContext(p.ctx); err != nil {
		return err
	}

	proof := p.prove(conn, "D", "")
	answer, err := exchange(conn, Proof, "L"+proof, Answer)
	if err != nil {
		return err
	}
	if answer[:32] != p.prove(conn, "A", proof) {
		return errors.New("proof_A is invalid")
	}

	other := parseHello(answer[32:])
	if !p.takeSlot(conn, other.Instance) {
		return nil
	}
	defer p.freeSlot(other.Instance)

	if _, err := exchange(conn, Hello, p.hello(), Welcome); err != nil {
		return err
	}
	p.addLink(conn, other, "D")
	return nil
}

// accept does the acceptor's side of the handshake. It accepts only links.
func (p *Peer) accept(conn *tls.Conn) error {
	kind, proof, err := readFrame(conn)
	if err != nil {
		return err
	}
	if kind != Proof || proof != "L"+p.prove(conn, "D", "") {
		_, _ = conn.Write(frame(Refuse, U16(0)))
		return errors.New("proof_D is invalid")
	}

	payload, err := exchange(conn, Answer, p.prove(conn, "A", proof[1:])+p.hello(), Hello)
	if err != nil {
		return err
	}

	other := parseHello(payload)
	if !p.takeSlot(conn, other.Instance) {
		return nil
	}
	defer p.freeSlot(other.Instance)

	if _, err := conn.Write(frame(Welcome, p.Growth)); err != nil {
		return err
	}
	p.addLink(conn, other, "A")
	return nil
}

// takeSlot reports whether a handshake may become the pair's link. If not, it refuses the handshake.
func (p *Peer) takeSlot(conn net.Conn, instance string) bool {
	p.mu.Lock()
	decides := p.Instance < instance
	taken := decides && (p.slots[instance] || p.links[instance] != nil)
	p.slots[instance] = p.slots[instance] || !taken
	p.mu.Unlock()

	if taken {
		_, _ = conn.Write(frame(Refuse, U16(codeDuplicate)))
		_ = conn.Close()
	}
	return !taken
}

func (p *Peer) freeSlot(instance string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	delete(p.slots, instance)
}

// shake runs one side of the handshake, and closes the connection if that fails.
func shake(conn *tls.Conn, side func(*tls.Conn) error) error {
	_ = conn.SetDeadline(time.Now().Add(handshakeTimeout))
	err := side(conn)
	if err != nil {
		_ = conn.NetConn().Close()
	}
	return err
}
