package specpeer

import (
	"context"
	"crypto/tls"
	"maps"
	"slices"
	"sync/atomic"
	"time"
)

// The codes with which a peer closes a link on purpose.
const (
	codeUnwanted = 5
	codeLeft     = 7
)

// A link is the connection with one peer. The peer's mutex guards its fields.
type link struct {
	instance, node string
	addrs          []string
	role           string // "D" if this side has dialed, and "A" otherwise
	since          time.Time
	conn           *tls.Conn
	queue          chan []byte
	end            context.CancelFunc
	received       atomic.Int64 // counts the frames that have arrived

	record string // the newest state that the peer has announced about itself on this link, encoded
	digest string
	list   map[string]string // the nodes that the peer is linked with, and the peer itself, by instance
	relays map[string]string // the encoded records of other members that the peer has passed on, by instance

	sentRecord, sentDigest string
	sentList               map[string]string
	sentRelays             map[string]uint64
	// asked is the numbers of the last sync frame sent to the peer, and of the last that it has answered.
	asked, answered uint64

	renewedAt   time.Time // when the peer's last renewal has arrived
	refusedByUs []string  // the peer's claims that this node has promised to another

	window, maxRequests int // the limits that the peer has announced
	inUse               map[account]int
	hasDebt             bool
	lastID              uint64
	pending             map[uint64]chan string // the requests that wait for a reply, by ID

	interest

	draining, sentEnd, sentDrained bool
}

// send queues a frame. It ends the link if the peer doesn't read.
func (l *link) send(kind int, payload string) {
	select {
	case l.queue <- frame(kind, payload):
	default:
		l.end()
	}
}

// addLink starts a link. The caller holds the mutex.
func (p *Peer) addLink(h *handshake) {
	conn, other := h.conn, h.other
	_ = conn.SetDeadline(time.Time{})
	ctx, end := context.WithCancel(p.ctx)
	l := &link{
		instance: other.Instance, node: other.Node, addrs: other.addrs, role: h.role, since: time.Now(), conn: conn,
		queue: make(chan []byte, 4096), end: end, relays: map[string]string{}, sentRelays: map[string]uint64{},
		window: other.window, maxRequests: other.maxRequests, inUse: map[account]int{}, pending: map[uint64]chan string{},
	}

	if old := p.links[l.instance]; old != nil {
		old.end()
	}
	p.links[l.instance] = l
	p.handleRecord(l, other.Record)

	if h.debt != "" {
		p.handleAnswer(l, Debt, &reader{h.debt})
	} else if h.role == "A" {
		l.send(Welcome, p.Growth)
	}
	if p.Growth == "" {
		l.send(Debt, List())
	} else {
		l.send(Debt, List(U32(0)+U8(0)+U8(0)+Short("unused")+p.Growth)+p.Growth)
		l.send(200, p.Growth)
		l.send(Listed, U8(1)+p.Growth)
	}
	if !p.publishedAt.IsZero() {
		l.send(Gap, U64(uint64(time.Since(p.publishedAt)))+p.Growth)
	}
	p.query(l)

	context.AfterFunc(ctx, func() { _ = conn.NetConn().Close() })
	p.running.Go(func() { l.write(ctx) })
	p.running.Go(func() { p.read(l) })
}

func (l *link) write(ctx context.Context) {
	for {
		select {
		case b := <-l.queue:
			_, _ = l.conn.Write(b) // if the write fails, so does the read
		case <-ctx.Done():
			return
		}
	}
}

func (p *Peer) read(l *link) {
	var onPurpose bool
	for {
		kind, payload, err := readFrame(l.conn)
		if err != nil || kind == Close || kind == Refuse {
			onPurpose = kind == Close && slices.Contains([]string{U16(codeLeft), U16(codeUnwanted)}, payload[:2])
			break
		}
		l.received.Add(1)
		if kind != p.Ignore {
			p.handle(l, kind, &reader{payload})
		}
	}

	l.end()
	p.mu.Lock()
	defer p.mu.Unlock()
	maps.DeleteFunc(p.links, func(_ string, other *link) bool { return other == l })
	if !onPurpose {
		p.recountSides()
	}
	for _, other := range p.links {
		delete(other.sentRelays, l.instance)
	}
	for _, done := range l.pending {
		close(done)
	}
	p.changed.Broadcast()
}

func (p *Peer) handle(l *link, kind int, r *reader) {
	p.mu.Lock()
	defer p.mu.Unlock()

	switch kind {
	case Ping:
		if isRenewal := r.rest[0] >= 0x80; isRenewal {
			l.renewedAt = time.Now()
			p.grant(l)
		}
		l.send(Pong, r.rest)
	case Reverse:
		l.send(NoReverse, r.rest+"this peer has no streams")
	case Challenge:
		l.send(Reproof, p.prove(l.conn, "R"+l.role, r.rest))
	case Debt, Credit, Reply, Drain:
		p.handleAnswer(l, kind, r)
	case Message:
		p.handleMessage(l, r)
	case Query:
		p.answerQuery(l)
	case Interest:
		p.handleInterest(l, r)
	case Request:
		p.handleRequest(l, r)
	case Record:
		p.handleRecord(l, r.rest)
	case Digest, Peers, Relay, Sync, Synced:
		p.handleMembership(l, kind, r)
	}
}

func (p *Peer) handleMessage(l *link, r *reader) {
	subject, headers := r.short(), r.string()
	l.send(Credit, U32(len(headers)+len(r.rest)+64)+U8(0)+U8(0)+Short(subject)+p.Growth)

	if subject == topicSubject {
		topic := r.short()
		if topic == "" { // the age of a held publication follows, which a receiver may ignore
			r.take(8)
			topic = r.short()
		}
		p.published = append(p.published, topic+": "+r.rest)
	}
}

// handleRequest answers the subject "echo" with the request's data, and "fail" with that as a code.
func (p *Peer) handleRequest(l *link, r *reader) {
	id, _, depth := r.take(8), r.take(8), r.take(1)
	subject, headers := r.short(), r.string()

	switch subject {
	case "echo":
		l.send(Reply, id+U8(statusOK)+r.rest)
	case "fail":
		l.send(Reply, id+U8(statusError)+Short(r.rest)+"as requested")
	default:
		l.send(Reply, id+U8(statusNoHandler))
	}
	l.send(Credit, U32(max(len(headers)+len(r.rest), 64<<20/maxRequests))+U8(1)+depth+Short(subject)+p.Growth)
}
