package specpeer

import (
	"hash/crc32"
	"maps"
	"slices"
	"time"
)

// interest is the state of topics on one link.
type interest struct {
	announcing bool // true once this node has answered a query

	wanted   map[uint32]bool // the hashes that the peer has announced
	complete bool            // true once the peer's whole list has arrived
	held     []publication
	querying bool // true while a query is unanswered
	queried  int  // how many of held are older than that query
}

type publication struct {
	topic, data string
	at          time.Time
}

func hashOf(topic string) uint32 { return crc32.ChecksumIEEE([]byte(topic)) }

// Subscribe makes the peers send a topic's publications; see [Peer.Published].
func (p *Peer) Subscribe(topic string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.topics = append(p.topics, topic)
	for _, l := range p.links {
		if l.announcing {
			l.send(Interest, U8(0)+U8(0)+Hashes(hashOf(topic))+Hashes()+p.Growth)
		}
	}
}

// answerQuery sends the whole list, if the peer hasn't got it. Later topics are announced by Subscribe.
func (p *Peer) answerQuery(l *link) {
	var list []uint32
	if !l.announcing {
		for _, topic := range p.topics {
			list = append(list, hashOf(topic))
		}
	}

	l.announcing = true
	l.send(Interest, U8(1)+U8(0)+Hashes(list...)+Hashes()+p.Growth)
}

// Publish sends a publication to the peers that want it, and holds it for the others. It waits for their flow-control
// credit, so it drops nothing. Only one goroutine may call it at a time.
func (p *Peer) Publish(topic, data string) {
	p.mu.Lock()
	defer p.mu.Unlock()

	p.publishedAt = time.Now()
	for _, l := range slices.Collect(maps.Values(p.links)) {
		if l.complete && !l.wanted[hashOf(topic)] {
			l.held = append(l.held, publication{topic, data, time.Now()})
			p.query(l)
		} else if body := Short(topic) + data; p.spend(l, account{subject: topicSubject}, len(body)+64, l.window) {
			l.send(Message, Short(topicSubject)+String("")+body)
		}
	}
}

// Held returns how many publications are held, counted once for each peer.
func (p *Peer) Held() (n int) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, l := range p.links {
		n += len(l.held)
	}
	return n
}

func (p *Peer) query(l *link) {
	if !l.querying {
		l.querying, l.queried = true, len(l.held)
		l.send(Query, p.Growth)
	}
}

func (p *Peer) handleInterest(l *link, r *reader) {
	answer, more := r.number(1) != 0, r.number(1) != 0
	if l.wanted == nil {
		l.wanted = map[uint32]bool{}
	}
	for _, added := range []bool{true, false} {
		for range r.number(2) {
			l.wanted[uint32(r.number(4))] = added
		}
	}

	p.release(l)
	if answer && !more {
		l.held = l.held[l.queried:]
	}
	if answer {
		l.querying, l.queried = false, 0
	}

	l.complete = l.complete || !more
	if more || len(l.held) > 0 {
		p.query(l)
	}
}

// release sends the held publications that the peer now wants. It doesn't wait for credit, because they are few.
func (p *Peer) release(l *link) {
	all, queried := l.held, l.queried
	l.held = nil
	for i, held := range all {
		if !l.wanted[hashOf(held.topic)] {
			l.held = append(l.held, held)
			continue
		}

		body := U8(0) + U64(uint64(time.Since(held.at))) + Short(held.topic) + held.data
		l.inUse[account{subject: topicSubject}] += len(body) + 64
		l.send(Message, Short(topicSubject)+String("")+body)
		if i < queried {
			l.queried--
		}
	}
}
