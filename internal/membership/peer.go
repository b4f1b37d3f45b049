package membership

import (
	"time"

	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/transport"
)

// banTTL is the longest time that a banned or known peer is kept while it is neither linked nor
// reported.
const banTTL = 24 * time.Hour

// A peer is a running instance of the service.
type peer struct {
	state peerState
	since time.Time // when state last changed, or a banned peer was last reported

	link      transport.Link // the current or last one; only Node and Instance if there was none
	linkedAt  time.Time      // when a step first saw that link
	announced bool           // NodeConnected was emitted for it
	aliases   []Node         // the targets that have ever led to it
	topology  string         // the first that lists it, or the last that did
	reported  bool           // another peer is linked with it

	removal removal // zero unless it is dropped or banned
}

// identity returns the key of the peer at the other end of a link.
func identity(l transport.Link) string {
	if l.Instance == "" {
		return string(l.Node)
	}
	return l.Instance
}

func (p *peer) enter(now time.Time, s peerState) {
	move(&p.state, s)
	p.since = now
}

func (p *peer) hasLink() bool { return p.state == linked || p.state == dropped }

func (p *peer) addr() Node { return Node(p.link.Node.Addr()) }

// isAt reports whether n is the peer's own name or address. Without instances, the part before
// the @ is all that distinguishes a node from its successor at the same address.
func (p *peer) isAt(n Node) bool {
	if p.link.Instance == "" {
		return n == p.link.Node || n == p.addr()
	}
	return n.Addr() == p.link.Node.Addr()
}

// ensurePeer returns the peer at the other end of a link, which it adds if necessary.
func (t *Table) ensurePeer(l transport.Link) *peer {
	p := t.peers.get(identity(l))
	if p == nil {
		p = &peer{state: known, since: t.now, link: l}
		t.peers.add(identity(l), p)
	}
	return p
}

// observeLinks compares the links with those of the last step.
func (t *Table) observeLinks(links []transport.Link, departed map[Node]bool) {
	current := make(map[*peer]*transport.Link, len(links))
	for i, l := range links {
		current[t.ensurePeer(l)] = &links[i]
	}

	for _, p := range t.peers.values {
		l := current[p]
		if p.hasLink() && !p.continues(l) {
			t.linkEnded(p, l, departed[p.link.Node])
		}
		if l == nil {
			continue
		}

		p.link = *l
		if p.hasLink() {
			continue
		}
		p.linkedAt, p.announced = t.now, false
		if p.state == banned {
			p.removal.cameBack = true
			p.enter(t.now, dropped)
		} else {
			p.enter(t.now, linked)
		}
	}
}

// continues reports whether l, which may be nil, is the link that the peer had at the last step.
// A replaced link may have lost messages, so it counts as new even if no step saw the gap.
func (p *peer) continues(l *transport.Link) bool {
	if l == nil || l.Node != p.link.Node {
		return false
	}
	return l.Instance == "" || l.Since.Equal(p.link.Since)
}

// linkEnded takes the end of a peer's link. next is the link that has replaced it, or nil.
func (t *Table) linkEnded(p *peer, next *transport.Link, onPurpose bool) {
	cause := status.ErrLost
	switch {
	case p.removal.attempts > 0:
		cause = status.ErrRemoved
	case next != nil && next.Node != p.link.Node:
		cause = status.ErrMoved
	case onPurpose:
		cause = status.ErrLeft
	}
	t.emit(t.disconnected(p, cause))

	switch {
	case p.state == dropped:
		p.removal.attempts = 0
		p.enter(t.now, banned)
	case onPurpose || p.link.Instance == "": // without instances, the link may be somebody else's
		p.enter(t.now, known)
	default:
		p.enter(t.now, lost)
	}

	for _, n := range append([]Node{p.link.Node, p.addr()}, p.link.Names...) {
		x := t.targets.get(n)
		if x == nil {
			continue
		}
		x.left = onPurpose

		// An alias that still leads to other peers would otherwise not be dialled after this loss.
		if t.now.Sub(p.linkedAt) >= settleTime {
			x.due = t.now
		}
	}
}

func (t *Table) disconnected(p *peer, cause error) status.Event {
	return status.NodeDisconnected{
		Time: t.now, Node: p.link.Node, Instance: p.link.Instance, Topology: p.topology,
		Transport: t.cfg.Transport, Cause: cause, Duration: t.now.Sub(p.link.Since),
	}
}

// observeReports notes which peers the linked ones are linked with.
func (t *Table) observeReports(reports []transport.Link) {
	for _, p := range t.peers.values {
		if p.reported && p.state == banned {
			p.since = t.now
		}
		p.reported = false
	}

	for _, r := range reports {
		p := t.ensurePeer(r)

		// A peer that has moved is briefly reported under two names. Either will do, as long
		// as the order of the reports doesn't decide.
		preferred := !p.reported || r.Node > p.link.Node
		if preferred && !p.hasLink() {
			p.link.Node = r.Node
		}
		p.reported = true
	}
}

// listedAs returns a listed target that leads to the peer, or nil.
func (t *Table) listedAs(p *peer) *target {
	if x := t.listedTarget(p.link.Node); x != nil {
		return x
	}
	if x := t.listedAt[p.link.Node.Addr()]; x != nil && p.isAt(x.node) {
		return x
	}
	for _, n := range p.link.Names {
		if x := t.listedTarget(n); x != nil {
			return x
		}
	}
	return nil
}

// welcomeListed lifts the bans of listed peers. It also announces new links, now that their
// topology is known.
func (t *Table) welcomeListed() {
	for _, p := range t.peers.values {
		if x := t.listedAs(p); x != nil {
			p.topology = x.need.topology
			p.welcome(t.now)
		}

		if p.hasLink() && !p.announced {
			p.announced = true
			t.emit(status.NodeConnected{
				Time: t.now, Node: p.link.Node, Instance: p.link.Instance, Topology: p.topology, Transport: t.cfg.Transport,
			})
		}
	}
}

// forgetPeers stops remembering lost peers after the hint TTL, and deletes those that no longer
// matter.
func (t *Table) forgetPeers() {
	taken := make(map[Node]bool, len(t.peers.values))
	for _, p := range t.peers.values {
		if p.hasLink() && p.link.Instance != "" {
			taken[p.addr()] = true
		}
		if p.state != lost {
			continue
		}
		if end := p.since.Add(t.timingOf(p.topology).HintTTL); isDue(t.now, end) {
			p.enter(t.now, known)
		} else {
			t.stepAt(end)
		}
	}

	t.peers.deleteFunc(func(p *peer) bool {
		switch {
		case p.hasLink() || p.reported:
			return false
		case taken[p.addr()]:
			return true
		case p.state == known: // kept while a source could still drop it
			x := t.listedAs(p)
			return x == nil || !t.standsFor(x.node, p) || t.now.Sub(p.since) >= banTTL
		default:
			return p.state == banned && t.now.Sub(p.since) >= banTTL
		}
	})
}

// timingOf returns the times of a topology, or the table's own if there is no such topology.
func (t *Table) timingOf(topology string) Timing {
	for _, s := range t.sources {
		if s.name == topology {
			return s.timing
		}
	}
	return t.cfg.Timing
}
