package membership

import (
	"fmt"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/timing"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/transport"
)

// A drop is a name that a source no longer lists.
type drop struct {
	node   Node
	reason reason
}

// A reason says why a peer is unwelcome.
type reason struct {
	grace       time.Duration // of the source that dropped it
	byAnswer    bool          // an answer of this node's own source dropped it, so peers are told
	adoptedFrom Node          // the peer whose removal this node has adopted; empty if there is none
}

// A removal is the progress of disconnecting a peer.
type removal struct {
	reason

	attempts    int       // calls of Disconnect for the current link
	due         time.Time // of the next call
	cameBack    bool      // the link came up while the peer was banned
	seenRunning bool      // Disconnect was called, or it was reported while it was banned
}

func (p *peer) isWelcome() bool { return p.state != dropped && p.state != banned }

// reject makes a peer unwelcome.
func (p *peer) reject(now time.Time, r reason) {
	p.removal.reason = r
	switch p.state {
	case linked:
		p.enter(now, dropped)
	case known, lost:
		p.enter(now, banned)
	case dropped, banned:
	}
}

// welcome undoes reject.
func (p *peer) welcome(now time.Time) {
	p.removal = removal{}
	switch p.state {
	case dropped:
		p.enter(now, linked)
	case banned:
		p.enter(now, known)
	case known, linked, lost:
	}
}

// noteAliases records which peers each alias leads to.
func (t *Table) noteAliases() {
	for _, p := range t.peers.values {
		p.aliases = slices.DeleteFunc(p.aliases, func(n Node) bool { return t.targets.get(n) == nil })
		if !p.hasLink() {
			continue
		}

		for _, n := range p.link.Names {
			x := t.targets.get(n)
			if x == nil || p.isAt(n) {
				continue
			}
			if !slices.Contains(p.aliases, n) {
				p.aliases = append(p.aliases, n)
			}

			other := x.lastPeer
			if other != nil && other != p && other.hasLink() && slices.Contains(other.link.Names, n) {
				x.shared = true
			}
			x.lastPeer = p
		}
	}
}

// standsFor reports whether a name stands for this peer alone. The address of a load balancer
// doesn't: when it is dropped, nobody has said that the peers behind it have left.
func (t *Table) standsFor(n Node, p *peer) bool {
	if p.isAt(n) {
		return true
	}

	x := t.targets.get(n)
	if x == nil || x.shared || x.lastPeer != p {
		return false
	}
	return !slices.ContainsFunc(t.peers.values, func(other *peer) bool {
		return other != p && other.hasLink() && slices.Contains(other.aliases, n)
	})
}

// applyDrops rejects the peers that the dropped names stood for, unless they are still listed.
func (t *Table) applyDrops() {
	var pending []drop
	for _, d := range t.drops {
		if t.listedTarget(d.node) != nil {
			continue
		}

		// A dial that is under way may yet lead to a peer. With the three functions, a link may
		// appear even after Connect has returned. It will have exactly this name.
		x := t.targets.get(d.node)
		if x != nil && x.state == dialling {
			pending = append(pending, d)
			t.cancelDial(x)
		}
		if x != nil && !t.cfg.HasReports {
			t.ensurePeer(transport.Link{Node: d.node})
		}

		for _, p := range t.peers.values {
			if t.standsFor(d.node, p) && t.listedAs(p) == nil {
				p.reject(t.now, d.reason)
			}
		}
	}
	t.drops = pending
}

// endSources deletes the removed sources whose grace is over. With the last one, this node leaves
// the cluster. If it stayed linked with the unlisted peers, they could never agree on who is
// linked.
func (t *Table) endSources() {
	if len(t.sources) == 0 {
		return
	}
	t.sources = slices.DeleteFunc(t.sources, func(s *Source) bool {
		return isDue(t.now, s.endsAt) && len(s.listings.values) == 0
	})
	if len(t.sources) > 0 {
		return
	}

	for _, p := range t.peers.values {
		if t.cfg.HasReports || len(p.aliases) > 0 { // any other link isn't ours to close
			p.reject(t.now, reason{})
		}
	}
}

// disconnectDropped disconnects the dropped peers that nothing protects.
func (t *Table) disconnectDropped() {
	for _, p := range t.peers.values {
		if p.state != dropped || t.disconnecting[p.link.Node.Addr()] {
			continue
		}

		why, until := t.protection(p)
		switch {
		case why != "":
			t.stepAt(until)
		case p.removal.due.After(t.now):
			t.stepAt(p.removal.due)
		default:
			p.removal.attempts++
			p.removal.seenRunning = true
			t.disconnecting[p.link.Node.Addr()] = true
			t.actions.Disconnect = append(t.actions.Disconnect, p.link.Node)
		}
	}
}

// protection returns why a dropped peer stays linked, or "", and when to ask again; zero means
// after the next dial.
func (t *Table) protection(p *peer) (why string, until time.Time) {
	if t.cfg.WantedElsewhere(p.link.Node) {
		return "another topology with the three functions lists it", t.now.Add(settleTime)
	}

	graceEnds, dialEnds := p.since.Add(p.removal.grace), p.since.Add(t.cfg.ConnectTimeout)
	for _, x := range t.targets.values {
		if !t.mayHide(x, p) {
			continue
		}

		switch {
		case x.last.Unresolved && slices.Contains(p.aliases, x.node):
			return fmt.Sprintf("%s once led to it, and can't be resolved now", x.node), time.Time{}
		case x.last.Unresolved && x.resolved.IsZero() && t.now.Before(graceEnds):
			return fmt.Sprintf("%s has never been resolved and may lead to it, which protects it for one grace period", x.node), graceEnds
		case !x.last.Unresolved && x.resolved.Before(p.linkedAt) && t.now.Before(dialEnds):
			return fmt.Sprintf("%s may lead to it, and is being dialled to find out", x.node), dialEnds
		}
	}
	return "", time.Time{}
}

// mayHide reports whether a listed target may be an unknown alias of a dropped peer. That is always
// possible for a host name. For an IP address, it is possible only if the transport has instances.
// An address whose last dial timed out counts only if the peer has linked again despite its ban.
// Otherwise a dead seed would delay removals.
func (t *Table) mayHide(x *target, p *peer) bool {
	if !x.need.requested || x.route == direct || x.node.Addr() == t.self.Addr() {
		return false // it isn't dialled
	}

	_, isIP := x.node.IP()
	mayAnswer := x.took < t.cfg.ConnectTimeout || p.removal.cameBack
	mayBeAlias := p.link.Instance != "" && mayAnswer
	return !isIP || mayBeAlias
}

// disconnectEnded takes the result of a Disconnect.
func (t *Table) disconnectEnded(r Result) {
	delete(t.disconnecting, r.Node.Addr())

	for _, p := range t.peers.values {
		if p.link.Node != r.Node {
			continue
		}

		// The pause still applies after the link has ended, in case the peer links again.
		pause := timing.Backoff(p.removal.attempts, t.cfg.Random())
		if r.Err == nil {
			pause = max(pause, settleTime)
		}
		p.removal.due = t.now.Add(pause)

		if r.Err != nil && p.state == dropped {
			t.emit(status.DisconnectFailed{Time: t.now, Node: r.Node, Topology: p.topology, Attempt: p.removal.attempts, Err: r.Err})
		}
	}
}
