package membership

import (
	"slices"
	"time"

	"github.com/libcluster-go/cluster/transport"
)

// A node that starts after a source has stopped listing a peer never sees that drop. It would link
// with the peer, which would then be a member that the other nodes can't reach. So nodes tell each
// other which peers their sources have dropped while they ran, and adopt those removals.
//
// An adopted removal is never passed on, and lasts only while a listed peer announces it. Otherwise
// two nodes could keep each other's bans alive after the peer is listed again.

// adoptRemovals rejects the unlisted peers that a trusted peer has removed. It takes back those
// whose removal no listed peer announces any more.
func (t *Table) adoptRemovals(removedBy map[string][]string) {
	announcers, removers := map[string]*peer{}, map[string]*peer{} // by the removed instance
	for _, p := range t.peers.values {
		instances := removedBy[p.link.Instance]
		if len(instances) == 0 || t.listedAs(p) == nil {
			continue
		}

		trusted := t.isTrusted(p)
		for _, instance := range instances {
			announcers[instance] = p
			if trusted {
				removers[instance] = p
			}
		}
	}

	// A source that is failing or has yet to answer might list the peer. That prevents new
	// adoptions, but doesn't keep old ones from ending.
	inDoubt := slices.ContainsFunc(t.sources, func(s *Source) bool { return !s.healthy || s.inherited })

	for _, p := range t.peers.values {
		announcer, remover := announcers[p.link.Instance], removers[p.link.Instance]
		adopted := p.removal.adoptedFrom != ""
		mayAdopt := remover != nil && !inDoubt && p.isWelcome()

		switch {
		case adopted && announcer != nil:
			p.removal.adoptedFrom = announcer.link.Node // the first one may have stopped
		case adopted && p.state == dropped && t.disconnecting[p.link.Node.Addr()]:
			// It is too late to keep the link. The peer is taken back once that has ended.
		case adopted:
			p.takeBack(t.now)
		case mayAdopt && t.listedAs(p) == nil:
			grace := t.timingOf(t.listedAs(remover).need.topology).Grace
			p.reject(t.now, reason{grace: grace, adoptedFrom: remover.link.Node})
		}
	}
}

// takeBack ends an adopted removal. The peer is dialled like one that was lost, because nothing
// else lifts the transport's ban.
func (p *peer) takeBack(now time.Time) {
	if p.state == banned {
		p.enter(now, lost)
	}
	p.welcome(now)
}

// isTrusted reports whether a complete answer lists a peer by a name that stands for it alone.
func (t *Table) isTrusted(p *peer) bool {
	names := slices.Concat([]Node{p.link.Node, p.addr()}, p.link.Names)
	if x := t.listedAt[p.link.Node.Addr()]; x != nil {
		names = append(names, x.node)
	}

	for _, s := range t.sources {
		for _, n := range names {
			if l := s.listings.get(n); l != nil && l.state == listed && t.standsFor(n, p) {
				return true
			}
		}
	}
	return false
}

// shareRemovals announces the peers that an answer has dropped and that were seen running
// afterwards. Most dropped peers have ended long before, and are left out.
func (t *Table) shareRemovals() {
	for _, p := range t.peers.values {
		if p.state == banned && p.reported {
			p.removal.seenRunning = true
		}
		if p.removal.byAnswer && p.removal.seenRunning {
			t.actions.Removed = append(t.actions.Removed, transport.Link{Node: p.link.Node, Instance: p.link.Instance})
		}
	}
}
