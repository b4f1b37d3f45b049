package main

import (
	"context"
	"fmt"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport"
)

const (
	// linkWithin is how long nodes that have just started may take to link with each other.
	linkWithin = 5 * time.Second
	// askAgain is the pause between two checks of their links.
	askAgain = time.Second
)

// checkLinks checks that the nodes without a problem are linked with each other.
func (s *survey) checkLinks(ctx context.Context, src source) []check {
	members := slices.DeleteFunc(s.members(), func(n node) bool { return n.addrErr != nil })
	if problems := s.awaitLinks(ctx, members); len(problems) > 0 {
		return problems
	}

	var unlisted []cluster.Node
	for _, n := range members {
		if n.unlisted {
			unlisted = append(unlisted, n.Node)
		}
	}
	someFailed := slices.ContainsFunc(s.nodes, func(n node) bool { return n.Err != nil || n.addrErr != nil })

	c := check{Check: "links", Found: "all nodes are linked with each other"}
	switch {
	case someFailed && len(members) < 2:
		return nil
	case someFailed:
		c.Found = fmt.Sprintf("the other %d nodes are linked with each other", len(members))
	case len(members) == 1:
		c.Found = fmt.Sprintf("the node is alone: the source leads only to %s", members[0].Node)
		c.Note = whyAlone(members[0], src)
	case len(unlisted) > 0:
		c.Found += ", also with " + list(unlisted) + ", which the source doesn't list"
		c.Note = "if that is another cluster, one of the two lists a node of the other by mistake; give each cluster its own CLUSTER_NAME"
	}
	return []check{c}
}

// awaitLinks returns the links that are still missing after linkWithin.
func (s *survey) awaitLinks(ctx context.Context, members []node) []check {
	deadline := time.Now().Add(linkWithin)
	for {
		problems := missingLinks(members)
		if len(problems) == 0 || time.Now().After(deadline) {
			return problems
		}

		select {
		case <-time.After(askAgain):
		case <-ctx.Done():
			return problems
		}
		inParallel(len(members), func(i int) {
			for _, now := range s.observe(ctx, members[i].Node) {
				if now.Err == nil && now.Instance == members[i].Instance {
					members[i].Links = now.Links
				}
			}
		})
	}
}

// missingLinks returns a problem for each node that lacks links. A pair appears once, under the
// node with fewer links, so a node that is cut off from all others takes a single line.
func missingLinks(members []node) (problems []check) {
	members = slices.Clone(members)
	slices.SortStableFunc(members, func(a, b node) int { return len(a.Links) - len(b.Links) })

	for i, n := range members {
		var apart []cluster.Node
		for _, other := range members[i+1:] {
			if !n.linkedWith(other) || !other.linkedWith(n) {
				apart = append(apart, other.Node)
			}
		}
		if len(apart) > 0 {
			problems = append(problems, check{
				Check: "links", Node: n.Node, Error: "it isn't linked with " + list(apart),
				Fix: "check that these nodes use this source, and run cluster doctor on their hosts",
			})
		}
	}
	return problems
}

func (n node) linkedWith(other node) bool {
	return slices.ContainsFunc(n.Links, func(l transport.Link) bool { return l.Instance == other.Instance })
}

// whyAlone returns the likely reason why a source leads to only one node.
func whyAlone(n node, src source) string {
	hostname, _ := os.Hostname()
	if strings.EqualFold(n.name.Host(), hostname) {
		return fmt.Sprintf("%q is also this host's own name, so /etc/hosts hides the other nodes: remove the setting hostname from the container, or use dns://%s", hostname, n.name.Addr())
	}
	return "if another one is running, " + fixUnlisted(src)
}

func list(nodes []cluster.Node) string {
	names := make([]string, len(nodes))
	for i, n := range nodes {
		names[i] = string(n)
	}
	return strings.Join(names, ", ")
}
