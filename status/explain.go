package status

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/libcluster-go/cluster/transport"
)

// Explain says in a few lines what is known about a node: whether it is linked, which topologies
// list it and since when, the last error and what it means, when the next attempt is due, why it
// isn't ready, why it stays although it was dropped, and which peers see it.
// The text is for people, and may change.
func (s Status) Explain(n transport.Node) string {
	var lines []string
	link := transport.Link{Node: n}
	for _, l := range s.Links {
		if l.HasName(n) {
			link = l
			lines = append(lines, fmt.Sprintf("%s has been linked since %s", l.Node, l.Since.Format(time.DateTime)))
		}
	}
	linked := len(lines) > 0

	for _, t := range slices.Concat(s.Topologies, []Topology{{Nodes: s.Reported}}) {
		for _, x := range t.Nodes {
			if link.HasName(x.Node) {
				lines = append(lines, x.explain(t)...)
			}
		}
	}
	for _, m := range s.Members {
		switch {
		case m.Node != link.Node || m.State != transport.NotReady:
		case m.Self:
			lines = append(lines, "this node is not ready: "+s.NotReady)
		case m.Reason != "":
			lines = append(lines, fmt.Sprintf("%s is not ready: %s", m.Node, m.Reason))
		}
	}
	for _, d := range s.Dropped {
		if d.Node == link.Node {
			lines = append(lines, d.explain())
		}
	}
	lines = append(lines, s.explainPeers(link.Node, linked)...)

	if len(lines) == 0 {
		return string(n) + " is unknown: no topology lists it, and no linked node reports it"
	}
	return strings.Join(lines, "\n")
}

// explain describes how a topology lists the node, and why it isn't linked.
func (n Node) explain(t Topology) []string {
	line := fmt.Sprintf("topology %s has listed %s since %s", t.Name, n.Node, n.ListedSince.Format(time.DateTime))
	switch {
	case n.Listing == Reported:
		line = fmt.Sprintf("no topology lists %s, but peers report it", n.Node)
	case n.Listing == Remembered:
		line = fmt.Sprintf("no topology lists %s, but its link was lost, so it is dialled for the hint TTL", n.Node)
	case n.Listing == Missing:
		line = fmt.Sprintf("topology %s doesn't list %s any more", t.Name, n.Node)
	case n.Self:
		line += "; it is this node"
	case n.Listing == Kept:
		line += "; it isn't ready or is stopping, so it isn't dialled"
	case !n.Linked:
		line += "; it isn't linked"
	}

	lines := []string{line}
	if n.Attempts > 0 {
		lines = append(lines, fmt.Sprintf("attempt %d to link it failed, the next one is at %s: %s", n.Attempts, n.NextAttempt.Format(time.TimeOnly), n.LastError))
	}
	if n.Advice != "" {
		lines = append(lines, n.Advice)
	}
	if t.Alone != "" {
		lines = append(lines, t.Alone)
	}
	return lines
}

func (d Dropped) explain() string {
	return fmt.Sprintf("topology %s has dropped %s here, but a node leaves only when its own source drops it, and nobody "+
		"lists it; take it out of every node's list, and repair its links, because a member without a link counts "+
		"as listing it; if its source is DNS or never listed it, stop it",
		d.Topology, d.Node)
}

// explainPeers names the peers that aren't linked with n.
func (s Status) explainPeers(n transport.Node, linked bool) []string {
	var lines []string
	for _, p := range s.Apart {
		if slices.Contains(p[:], n) {
			lines = append(lines, p.String()+" are not linked with each other")
		}
	}

	// A node appears in Apart only if some node is linked with it.
	isMember := linked || len(lines) > 0
	compared := s.Agreed || len(s.Apart) > 0
	if isMember && compared {
		lines = append(lines, "all other peers see it, as far as this node knows")
	}
	return lines
}
