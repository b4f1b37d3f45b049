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
	"slices"
	"time"
)

const (
	handshakeTimeout = 5 * time.Second
	conflictTimeout  = time.Second

	codeAddressConflict = 4
	codeDuplicate       = 6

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

	const downAfter = 10 * time.Second
	var service string // it's optional, unless Growth follows it
	if p.Service != 0 || p.Growth != "" {
		service = U64(p.Service) + p.Growth
	}

	limits := U32(maxMessage) + U32(window) + U32(window) + U32(maxRequests)
	return U16(1) + U16(1) + p.Instance + String("") + String(p.Node) + List(address(p.Node)) + limits +
		Block(p.record) + U64(uint64(downAfter)) + service
}

// A hello is how a peer has introduced itself in the handshake, with its flow-control limits.
type hello struct {
	Member

	addrs               []string
	window, maxRequests int
}

func parseHello(payload string) (m hello) {
	r := reader{payload}
	r.take(4)
	m.Instance = r.take(16)
	r.string()
	m.Node = r.string()
	m.addrs = append(r.list(), address(m.Node))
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

// dial does the dialer's side of the handshake.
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

	h := &handshake{conn: conn, other: parseHello(answer[32:]), role: "D", number: p.numbers.Add(1)}
	_ = conn.SetDeadline(time.Now().Add(2 * handshakeTimeout))
	if err := p.check(h); err != nil {
		return err
	}
	if p.oldLink(h) != nil {
		return refusal(codeDuplicate)
	}

	if _, err := exchange(conn, Hello, p.hello(), Welcome); err != nil {
		return err
	}
	return p.finish(h)
}

// accept does the acceptor's side of the handshake. It accepts only links.
func (p *Peer) accept(conn *tls.Conn) error {
	kind, proof, err := readFrame(conn)
	if err != nil {
		return err
	}
	if kind != Proof || proof != "L"+p.prove(conn, "D", "") {
		_, _ = conn.Write(frame(Refuse, U16(0)+p.refusalReason()))
		return errors.New("proof_D is invalid")
	}

	h := &handshake{conn: conn, role: "A", number: p.numbers.Add(1)}
	payload, err := exchange(conn, Answer, p.prove(conn, "A", proof[1:])+p.hello(), Hello)
	if err != nil {
		return err
	}

	h.other = parseHello(payload)
	if err := p.check(h); err != nil {
		return err
	}

	if p.decides(h) {
		if old := p.oldLink(h); old != nil && p.isAlive(old) {
			return refusal(codeDuplicate)
		}
		return p.finish(h)
	}

	h.number = p.numbers.Add(1)
	_ = conn.SetDeadline(time.Now().Add(2 * handshakeTimeout))
	if h.debt, err = exchange(conn, Welcome, p.Growth, Debt); err != nil {
		return err
	}
	return p.finish(h)
}

// refusalReason returns the reason for refusing a wrong proof. This node has joined once it's ready.
func (p *Peer) refusalReason() string {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.ready {
		return ""
	}
	return "joining"
}

// A handshake is a connection whose other side has introduced itself.
type handshake struct {
	conn   *tls.Conn
	other  hello
	role   string // "D" if this side has dialed, and "A" otherwise
	number uint64
	silent []*link // the rivals that haven't answered a ping
	debt   string  // the dialer's first frame, if this side has accepted as the follower
}

// A refusal is the code with which this node refuses a handshake.
type refusal int

func (r refusal) Error() string { return fmt.Sprint("refused the other node with code ", int(r)) }

func (p *Peer) decides(h *handshake) bool { return p.Instance < h.other.Instance }

// oldLink returns the link that this node already has with the other node, or nil.
func (p *Peer) oldLink(h *handshake) *link {
	p.mu.Lock()
	defer p.mu.Unlock()
	if l := p.links[h.other.Instance]; l != nil && !h.isRival(l) {
		return l
	}
	return nil
}

func (h *handshake) isRival(l *link) bool {
	if l.instance == h.other.Instance {
		sorted := func(addrs []string) []string { return slices.Sorted(slices.Values(addrs)) }
		return l.node != h.other.Node || !slices.Equal(sorted(l.addrs), sorted(h.other.addrs))
	}
	return slices.ContainsFunc(l.addrs, func(addr string) bool { return slices.Contains(h.other.addrs, addr) })
}

// check refuses a handshake that is fenced off, or has a rival that is alive.
func (p *Peer) check(h *handshake) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.checkLocked(h)
}

// checkLocked releases the mutex while it pings a rival, and then starts over.
func (p *Peer) checkLocked(h *handshake) error {
	isFenced := func(key string) bool { return h.number < p.fences[key] }
	if isFenced(h.other.Instance) || slices.ContainsFunc(h.other.addrs, isFenced) {
		return refusal(codeDuplicate)
	}
	if slices.Contains(h.other.addrs, address(p.Node)) {
		return refusal(codeAddressConflict)
	}

	for _, l := range p.links {
		if !h.isRival(l) || slices.Contains(h.silent, l) {
			continue
		}
		p.mu.Unlock()
		alive := p.isAlive(l)
		p.mu.Lock()
		if alive {
			return refusal(codeAddressConflict)
		}
		h.silent = append(h.silent, l)
		return p.checkLocked(h)
	}
	return nil
}

// isAlive pings a link, and reports whether anything comes back in time.
func (p *Peer) isAlive(l *link) bool {
	const step = 10 * time.Millisecond
	before := l.received.Load()
	l.send(Ping, U64(0))
	for range conflictTimeout / step {
		if time.Sleep(step); l.received.Load() > before || p.ctx.Err() != nil {
			return true
		}
	}
	return false
}

// finish makes this node's end of the link, unless the checks fail now.
func (p *Peer) finish(h *handshake) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.checkLocked(h); err != nil {
		return err
	}

	for _, addr := range h.other.addrs {
		p.fences[addr] = h.number
	}
	p.fences[h.other.Instance] = h.number
	if p.decides(h) {
		p.fences[h.other.Instance] = p.numbers.Add(1)
	}

	for _, l := range h.silent {
		l.end()
	}
	p.addLink(h)
	return nil
}

// shake runs one side of the handshake, and closes the connection if that fails.
func shake(conn *tls.Conn, side func(*tls.Conn) error) error {
	_ = conn.SetDeadline(time.Now().Add(handshakeTimeout))
	err := side(conn)
	if code, refused := errors.AsType[refusal](err); refused {
		_, _ = conn.Write(frame(Refuse, U16(int(code))))
	}
	if err != nil {
		_ = conn.NetConn().Close()
	}
	return err
}
