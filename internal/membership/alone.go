package membership

import (
	"fmt"
	"slices"
	"time"
)

// aloneAfter is how long a source may lead to no other node before that is reported. For a moment
// it is normal, because some node has to start first.
const aloneAfter = 15 * time.Second

// Alone reports that a topology leads to no other node, and the likely cause.
type Alone struct{ Topology, Cause string }

func (t *Table) listsSelf(s *Source) bool {
	return slices.ContainsFunc(s.listings.keys, t.isSelf)
}

// excludes reports whether this node has been removed from a source's cluster: the source has
// dropped it, it has no links, and a listed node refuses it. It then stops dialling, because nodes
// that start later would let it in until they have learned of the removal.
// Any node that lists it again dials it.
func (t *Table) excludes(s *Source) bool {
	if s.selfMissingSince.IsZero() || t.hasLinks() {
		return false
	}

	// Only the refusal of a node that has stayed listed counts. If the source has dropped or
	// renamed all nodes, they refuse each other, and each has to dial to lift its own bans.
	return slices.ContainsFunc(s.listings.values, func(l *listing) bool {
		stayed := l.state == listed && l.since.Before(s.selfMissingSince)
		x := t.targets.get(l.node)
		return stayed && x != nil && x.last.Unwanted
	})
}

func (t *Table) hasLinks() bool { return slices.ContainsFunc(t.peers.values, (*peer).hasLink) }

// checkAlone finds the sources that work, yet leave this node with nobody to dial.
func (t *Table) checkAlone() {
	for _, s := range t.sources {
		cause := ""
		if s.healthy && !t.hasLinks() {
			cause = t.whyAlone(s)
		}
		if cause == "" {
			s.aloneSince, s.alone = time.Time{}, ""
			continue
		}

		if s.aloneSince.IsZero() {
			s.aloneSince = t.now
		}
		if due := s.aloneSince.Add(aloneAfter); due.After(t.now) {
			t.stepAt(due)
		} else if s.alone != cause {
			s.alone = cause
			t.actions.Alone = append(t.actions.Alone, Alone{s.name, cause})
		}
	}
}

// whyAlone returns the likely reason why a source leads to no other node, or "" if it may.
func (t *Table) whyAlone(s *Source) string {
	names := s.listings.keys
	switch {
	case t.excludes(s):
		return "the source no longer lists this node and the others refuse it, so it dials nobody until it is listed again"
	case len(names) == 0:
		return "the source lists no other node; if others are running, check the name or selector that it looks for"
	case slices.ContainsFunc(names, func(n Node) bool { return !t.isSelf(n) }):
		return ""
	}

	first := names[0]
	_, isIP := first.IP()
	advice := "check that the source lists them, and that this isn't an address that every host has, such as a load balancer's"
	switch {
	case len(names) > 1 && first.Addr() == names[1].Addr():
		advice = "give each its own port: names before the @ don't distinguish nodes at one address"
	case !isIP && first.Addr() == t.self.Addr():
		advice = "don't advertise a name that they share: set CLUSTER_ADVERTISE to each node's own address, or leave it unset"
	case !isIP:
		advice = "check whether /etc/hosts has the name, as it does if that is this container's hostname: change the hostname, or use the dns strategy"
	}
	return fmt.Sprintf("the source lists only %s, which leads to this node itself; if others are running, %s", names, advice)
}
