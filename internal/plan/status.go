package plan

import (
	"cmp"
	"maps"
	"slices"

	"github.com/libcluster-go/cluster/status"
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
			n.Listing, n.DropAt = status.Missing, t.deadline(s, l)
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
	if x.failures > 0 && !x.idle && !t.isComplete(x) {
		n.Attempts, n.LastError, n.Advice, n.NextAttempt = x.failures, x.last.Text, x.last.Advice, x.due
	}
	return n
}

// isComplete reports whether every node that a target stands for is linked. An alias may stand for several
// nodes, so its last dial has to show that, too.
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
		case t.listedAs(p) != nil:
		case p.isReported():
			listings[p.addr()] = status.Reported
		case p.isRemembered() && listings[p.addr()] == "":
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

// Dropped returns the members that one of this node's sources has dropped.
func (t *Table) Dropped() []status.Dropped {
	var all []status.Dropped
	for _, p := range t.peers.values {
		if p.droppedBy != "" && p.record != nil {
			all = append(all, status.Dropped{Node: p.link.Node, Topology: p.droppedBy})
		}
	}
	return all
}

// Unlinked describes what keeps this node from having converged: the currently listed nodes without a link,
// and the older hints and reported nodes that haven't been dialled yet.
func (t *Table) Unlinked() []string {
	mustLink := map[Node]bool{}
	for _, x := range t.targets.values {
		if x.need.reported {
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

	var unlinked []string
	for n, must := range mustLink {
		x := t.targets.get(n)
		switch {
		case x != nil && t.isComplete(x):
		case x == nil || !x.tried:
			unlinked = append(unlinked, string(n)+" is not linked: it is being dialled")
		case must:
			unlinked = append(unlinked, string(n)+" is not linked: "+cmp.Or(x.last.Text, "its link has ended"))
		}
	}
	slices.Sort(unlinked)
	return unlinked
}

// Lists reports whether a source has a listing for a node, or for its address.
func (t *Table) Lists(n Node) bool {
	return slices.ContainsFunc(t.sources, func(s *Source) bool {
		return s.listings.get(n) != nil || s.listings.get(Node(n.Addr())) != nil
	})
}

// Done reports whether the table has no source, no call under way and nobody to disconnect.
func (t *Table) Done() bool {
	return len(t.sources) == 0 && len(t.unwanted.values) == 0 &&
		!slices.ContainsFunc(t.targets.values, func(x *target) bool { return x.dialling })
}

// FinalEvents returns the events for a table that is done. The remaining links are not ours to
// close; they just stop being reported.
func (t *Table) FinalEvents() []status.Event {
	var events []status.Event
	for _, p := range t.peers.values {
		if p.linked {
			events = append(events, t.disconnected(p, status.ErrRemoved, ""))
		}
	}
	return events
}
