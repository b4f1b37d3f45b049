package membership

import (
	"slices"

	"github.com/libcluster-go/cluster/transport"
)

// A node that starts after a source has stopped listing a peer never sees that drop. It would link
// with the peer, which would then be a member that the other nodes can't reach. So nodes tell each
// other which running peers their sources have dropped, and adopt those removals.
//
// An adopted removal is never passed on, and lasts only while a peer vouches for it. Otherwise two
// nodes could keep each other's bans alive after the peer is listed again.

// adoptRemovals rejects the unlisted peers that a listed peer has removed, and welcomes those whose
// removal nobody vouches for any more.
func (t *Table) adoptRemovals(removedBy map[string][]string) {
	removers := map[string]*peer{} // by the instance that they have removed
	for _, p := range t.peers.values {
		instances := removedBy[p.link.Instance]
		if len(instances) == 0 || !t.isTrusted(p) {
			continue
		}
		for _, instance := range instances {
			removers[instance] = p
		}
	}

	// A source that is failing or has yet to answer might list the peer.
	inDoubt := slices.ContainsFunc(t.sources, func(s *Source) bool { return !s.healthy || s.inherited })

	for _, p := range t.peers.values {
		remover := removers[p.link.Instance]
		switch {
		case remover == nil && p.removal.adoptedFrom != "":
			p.welcome(t.now)
		case remover == nil || inDoubt:
		case p.isWelcome() && t.listedAs(p) == nil:
			p.reject(t.now, reason{grace: t.timingOf(remover).Grace, adoptedFrom: remover.link.Node})
		}
	}
}

// isTrusted reports whether a complete answer lists a peer by a name that stands for it alone.
func (t *Table) isTrusted(p *peer) bool {
	x := t.listedAs(p)
	if x == nil || !t.standsFor(x.node, p) {
		return false
	}
	return slices.ContainsFunc(t.sources, func(s *Source) bool {
		l := s.listings.get(x.node)
		return l != nil && l.state == listed
	})
}

// shareRemovals lists the peers whose removal the other nodes are to be told of. Most dropped
// peers have ended long before, and are left out.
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
