package membership

import (
	"cmp"
	"maps"
	"slices"

	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/transport"
)

// Describe fills in what the table knows about a source.
func (t *Table) Describe(s *Source, st *status.Topology) {
	st.Alone = s.alone
	st.Nodes = make([]status.Node, 0, len(s.listings.values))
	for _, l := range s.listings.values {
		n := t.describeTarget(l.node)
		n.ListedSince = l.since
		switch {
		case l.state == missing:
			n.Listing, n.RemoveAt = status.Missing, t.deadline(s, l)
		case l.keep:
			n.Listing = status.Kept
		case l.state == hinted:
			n.Listing = status.Hinted
		default:
			n.Listing = status.Listed
		}
		st.Nodes = append(st.Nodes, n)
	}
}

func (t *Table) describeTarget(name Node) status.Node {
	n := status.Node{Node: name, Self: t.isSelf(name)}
	x := t.targets.get(name)
	if x == nil { // until the next step
		return n
	}

	n.Linked, n.Since = x.route != noRoute, x.since
	if x.failures > 0 && x.state != idle && !t.isComplete(x) {
		n.Attempts, n.LastError, n.Advice, n.NextAttempt = x.failures, x.last.Text, x.last.Advice, x.due
	}
	return n
}

// isComplete reports whether every node that a target stands for is linked. One link doesn't show
// that for an alias.
func (t *Table) isComplete(x *target) bool {
	if x.route == alias {
		return x.tried && !x.last.Partial
	}
	return x.route == direct || t.isSelf(x.node)
}

// Unlisted returns the nodes that no source lists under any name, but that are reported or
// remembered.
func (t *Table) Unlisted() []status.Node {
	listings := map[Node]status.Listing{}
	for _, p := range t.peers.values {
		switch {
		case !p.isWelcome() || t.listedAs(p) != nil:
		case p.reported:
			listings[p.addr()] = status.Reported
		case p.state == lost && listings[p.addr()] == "":
			listings[p.addr()] = status.Remembered
		}
	}

	var nodes []status.Node
	for _, addr := range slices.Sorted(maps.Keys(listings)) {
		n := t.describeTarget(addr)
		n.Listing = listings[addr]
		nodes = append(nodes, n)
	}
	return nodes
}

// Dropped returns the removed peers that are still linked or reported.
func (t *Table) Dropped() []status.Dropped {
	var all []status.Dropped
	for _, p := range t.peers.values {
		if p.state == dropped {
			why, _ := t.protection(p)
			all = append(all, status.Dropped{Node: p.link.Node, RemovedBy: p.removal.adoptedFrom, Protected: why})
		} else if p.state == banned && p.reported {
			all = append(all, status.Dropped{Node: p.link.Node, RemovedBy: p.removal.adoptedFrom})
		}
	}
	return all
}

// Awaited describes the listed and reported nodes that have been neither linked nor tried. If
// strict is set, the nodes that the sources currently list have to be linked.
func (t *Table) Awaited(strict bool) []string {
	mustLink := map[Node]bool{}
	for _, x := range t.targets.values {
		if x.need.reported && x.wanted() {
			mustLink[x.node] = false
		}
	}
	for _, s := range t.sources {
		for _, l := range s.listings.values {
			if !l.keep && l.state != missing {
				mustLink[l.node] = mustLink[l.node] || l.current || l.state == listed
			}
		}
	}

	var awaited []string
	for n, must := range mustLink {
		x := t.targets.get(n)
		switch {
		case x != nil && t.isComplete(x):
		case x == nil || !x.tried:
			awaited = append(awaited, string(n)+" is not linked: it is being dialled")
		case strict && must:
			awaited = append(awaited, string(n)+" is not linked: "+cmp.Or(x.last.Text, "its link has ended"))
		}
	}
	slices.Sort(awaited)
	return awaited
}

// HasSeen reports whether the last step had exactly the links of a view, and all of its reports.
func (t *Table) HasSeen(v View) bool {
	links := 0
	for _, p := range t.peers.values {
		if p.hasLink() {
			links++
		}
	}

	newLink := func(l transport.Link) bool {
		p := t.peers.get(identity(l))
		return p == nil || !p.hasLink()
	}
	newReport := func(l transport.Link) bool {
		p := t.peers.get(identity(l))
		return p == nil || !(p.hasLink() || p.reported)
	}
	return links == len(v.Links) && !slices.ContainsFunc(v.Links, newLink) && !slices.ContainsFunc(v.Reported, newReport)
}

// Lists reports whether a source has a listing for a node, or for its address.
func (t *Table) Lists(n Node) bool {
	return slices.ContainsFunc(t.sources, func(s *Source) bool {
		return s.listings.get(n) != nil || s.listings.get(Node(n.Addr())) != nil
	})
}

// Done reports whether the table has no source, no call under way and nobody to disconnect.
func (t *Table) Done() bool {
	return len(t.sources) == 0 && len(t.disconnecting) == 0 &&
		!slices.ContainsFunc(t.targets.values, func(x *target) bool { return x.state == dialling }) &&
		!slices.ContainsFunc(t.peers.values, func(p *peer) bool { return p.state == dropped })
}

// FinalEvents returns the events for a table that is done. The remaining links are not ours to
// close; they just stop being reported.
func (t *Table) FinalEvents() []status.Event {
	var events []status.Event
	for _, p := range t.peers.values {
		if p.hasLink() {
			events = append(events, t.disconnected(p, status.ErrRemoved))
		}
	}
	return append(events, status.TransportReleased{Time: t.now, Transport: t.cfg.Transport})
}
