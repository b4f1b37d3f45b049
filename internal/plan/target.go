package plan

import "time"

// A target is a name that is dialled.
type target struct {
	node     Node
	need     need
	idle     bool      // it wasn't wanted at the last step
	dialling bool      // Connect is under way
	due      time.Time // of the next dial

	// Where it leads.
	route    route
	since    time.Time // when it last gained its first link or lost its last
	left     bool      // the last link that ended did so on purpose
	own      bool      // it has been a member's own name or address
	lastPeer *peer     // the last peer that it has led to as an alias
	shared   bool      // it has led to several peers that ran at the same time
	toSelf   bool      // it has led to this node
	reportOf string    // the keys of the peers that are reported at its address

	// Its dials.
	began    time.Time     // when the latest dial began; zero if there was none
	outdated bool          // the current dial began while this node refused links
	took     time.Duration // how long the last finished dial took
	last     Result        // the result of the last finished dial
	tried    bool          // a dial has ended, or none was needed
	failures int           // failed dials since it was last linked
	warned   bool          // those failures were logged
	flaps    int           // links in a row that didn't last for stableLinkTime
}

// A need says why a target exists. Each step derives it from the listings and the peers.
type need struct {
	topology   string // the first that has a listing for it; empty if none has
	requested  bool   // a source wants it dialled, and doesn't just keep it
	reported   bool   // peers report a member at this address
	remembered bool   // a linked or lost peer has this address
}

// A route says how a target leads to linked peers.
type route int

const (
	noRoute route = iota
	alias         // the transport has reached peers through it, and might reach others
	direct        // it is a peer's own name or address
)

func (x *target) hasListing() bool { return x.need.topology != "" }

// needed reports whether the target has to stay in the table.
func (x *target) needed() bool { return x.need != need{} || x.dialling }

// wanted reports whether a target is to be dialled. A node that has left dials only to find out
// whether a listed name leads to itself.
func (t *Table) wanted(x *target) bool {
	if t.phase == left {
		return x.hasListing()
	}
	return x.need.requested || x.need.reported || !x.hasListing()
}

func (t *Table) ensureTarget(n Node) *target {
	x := t.targets.get(n)
	if x == nil {
		x = &target{node: n, idle: true, since: t.now}
		t.targets.add(n, x)
	}
	return x
}

// listedTarget returns the target of a name if a source has a listing for it, or nil.
func (t *Table) listedTarget(n Node) *target {
	x := t.targets.get(n)
	if x == nil || !x.hasListing() {
		return nil
	}
	return x
}

// isSelf reports whether a name has this node's address, or its last dial has led back here.
func (t *Table) isSelf(n Node) bool {
	if n.Addr() == t.self.Addr() {
		return true
	}
	x := t.targets.get(n)
	return x != nil && x.last.Self
}

// standsForSelf reports whether a name leads to this node and to no other. Only then does dropping the name
// drop this node. A load balancer's address, for example, can go while the nodes behind it stay.
func (t *Table) standsForSelf(n Node) bool {
	if n.Addr() == t.self.Addr() {
		return true
	}
	x := t.targets.get(n)
	return x != nil && x.toSelf && x.lastPeer == nil
}

// standsFor is like standsForSelf, for a peer.
func (t *Table) standsFor(n Node, p *peer) bool {
	if p.isAt(n) {
		return true
	}
	x := t.targets.get(n)
	return x != nil && x.lastPeer == p && !x.shared && !x.toSelf
}

// noteAliases records which peers each alias leads to.
func (t *Table) noteAliases() {
	for _, p := range t.peers.values {
		for _, n := range p.link.Names {
			x := t.targets.get(n)
			if x == nil || !p.linked || p.isAt(n) {
				continue
			}

			if x.lastPeer != nil && x.lastPeer != p && x.lastPeer.linked {
				x.shared = true
			}
			x.lastPeer = p
		}
	}
}

// listTargets gives each listing a target.
func (t *Table) listTargets() {
	clear(t.listedAt)
	for _, x := range t.targets.values {
		x.need = need{}
	}

	// A node in Keep may still run singletons. A joining node has to know that before it claims them.
	dialKept := t.announces && t.phase == joining

	for _, s := range t.sources {
		for _, l := range s.listings.values {
			x := t.ensureTarget(l.node)
			if !x.hasListing() {
				x.need.topology = s.name
			}
			if !l.keep || dialKept {
				x.need.requested = true
			}

			// Of several names at one address, the bare address matches any peer there.
			if t.listedAt[l.node.Addr()] == nil || l.node.Name() == "" {
				t.listedAt[l.node.Addr()] = x
			}
		}
	}
}

// addPeerTargets gives each peer that is reported or remembered a target. A linked peer has one
// too, so that its backoff survives a link that doesn't last.
func (t *Table) addPeerTargets() {
	reports := make(map[*target]string, len(t.peers.values))
	for _, p := range t.peers.values {
		if p.linked || p.isRemembered() {
			t.targetOf(p).need.remembered = true
		}
		if p.isReported() {
			x := t.targetOf(p)
			x.need.reported = true
			reports[x] += key(p.link)
		}
	}

	for _, x := range t.targets.values {
		isBack := reports[x] != "" && reports[x] != x.reportOf
		if isBack && x.route == noRoute {
			x.due = t.now
		}
		x.reportOf = reports[x]
	}
}

// targetOf returns the target through which a peer is dialled. It prefers a listed target that has the
// peer's own name or address, or that is in Keep. Otherwise it returns the target of the peer's address.
func (t *Table) targetOf(p *peer) *target {
	x := t.listedAs(p)
	if x != nil && (p.isAt(x.node) || !x.need.requested) {
		return x
	}
	return t.ensureTarget(p.addr())
}

// matchTargets finds out which targets lead to links.
func (t *Table) matchTargets() {
	routes := make(map[Node]route, len(t.targets.values))
	for _, p := range t.peers.values {
		if !p.linked {
			continue
		}
		routes[p.link.Node], routes[p.addr()] = direct, direct
		for _, n := range p.link.Names {
			routes[n] = max(routes[n], alias)
		}
	}

	for _, x := range t.targets.values {
		before := x.route
		x.route = routes[x.node]
		if x.route == direct || x.need.reported {
			x.own = true
		}
		if x.route == direct {
			x.tried, x.last = true, Result{}
		}

		switch {
		case before == noRoute && x.route != noRoute:
			x.failures, x.last.Unwanted = 0, false
			x.since, x.due = t.now, t.now.Add(stableLinkTime)
		case before != noRoute && x.route == noRoute:
			t.routeLost(x)
		}
	}
}

// routeLost makes a target due: immediately if its link had lasted, otherwise after a backoff.
func (t *Table) routeLost(x *target) {
	if t.now.Sub(x.since) < stableLinkTime {
		x.flaps++
		x.due = t.now.Add(t.backoff(x))
	} else {
		x.failures, x.flaps, x.due = 0, 0, t.now
	}
	x.since = t.now
}
