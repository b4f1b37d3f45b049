package membership

import "time"

// A target is a name that is dialled.
type target struct {
	node  Node
	state targetState
	due   time.Time // of the next dial, if it is waiting or a reached alias
	need  need

	// Where it leads.
	route    route
	since    time.Time // when it last gained its first link or lost its last
	left     bool      // the last link that ended did so on purpose
	lastPeer *peer     // the last one that it led to as an alias
	shared   bool      // it has led to several peers at once, or to this node
	reportOf string    // the identities of the peers that are reported at its address

	// Its dials.
	began     time.Time     // when the latest one began
	cancelled bool          // the one that is under way is being cancelled
	took      time.Duration // how long the last finished one took
	last      Result        // the result of the last finished one
	resolved  time.Time     // when the last one that resolved the name began
	tried     bool          // one has ended, or none was needed
	failures  int           // failed dials since it was last linked
	warned    bool          // those failures were logged
	flaps     int           // links in a row that didn't last for settleTime
}

// A need says why a target exists. Each step derives it from the listings and the peers.
type need struct {
	topology   string // the first that has a listing for it; empty if none has
	requested  bool   // a source wants it dialled, and doesn't just keep it
	reported   bool   // peers report a peer at this address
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
func (x *target) needed() bool { return x.need != need{} || x.state == dialling }

// wanted reports whether the target is to be dialled. Peers never overrule a source.
func (x *target) wanted() bool { return x.need.requested || !x.hasListing() }

func (t *Table) ensureTarget(n Node) *target {
	x := t.targets.get(n)
	if x == nil {
		x = &target{node: n, state: idle, since: t.now}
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

// isSelf reports whether a name has this node's address, or has led back to it.
func (t *Table) isSelf(n Node) bool {
	if n.Addr() == t.self.Addr() {
		return true
	}
	x := t.targets.get(n)
	return x != nil && x.last.Self
}

// listTargets gives each listing a target.
func (t *Table) listTargets() {
	clear(t.listedAt)
	for _, x := range t.targets.values {
		x.need = need{}
	}

	for _, s := range t.sources {
		if !s.selfMissingSince.IsZero() && t.listsSelf(s) {
			s.selfMissingSince = time.Time{}
		}
		excluded := t.excludes(s)

		for _, l := range s.listings.values {
			x := t.ensureTarget(l.node)
			if !x.hasListing() {
				x.need.topology = s.name
			}
			if !l.keep && !excluded {
				x.need.requested = true
			}

			// Of several names at one address, the bare address matches any peer there.
			if t.listedAt[l.node.Addr()] == nil || l.node.Name() == "" {
				t.listedAt[l.node.Addr()] = x
			}
		}
	}
}

// addPeerTargets gives each welcome peer that is reported or to be remembered a target. A linked
// peer has one too, so that its backoff survives a link that doesn't last.
func (t *Table) addPeerTargets() {
	reports := make(map[*target]string, len(t.peers.values))
	for _, p := range t.peers.values {
		remembered := p.state == lost || p.state == linked
		reported := p.reported && p.isWelcome()
		if !remembered && !reported {
			continue
		}

		x := t.targetOf(p)
		if remembered {
			x.need.remembered = true
		}
		if reported {
			x.need.reported = true
			reports[x] += identity(p.link)
		}
	}

	for _, x := range t.targets.values {
		isBack := reports[x] != "" && reports[x] != x.reportOf
		if isBack && x.state == waiting {
			x.due = t.now
		}
		x.reportOf = reports[x]
	}
}

// targetOf returns the target through which a peer is dialled. That is its listed target if that
// has the peer's own name or address, or isn't to be dialled. Otherwise it is the peer's address.
func (t *Table) targetOf(p *peer) *target {
	x := t.listedAs(p)
	if x == nil {
		return t.ensureTarget(p.addr())
	}
	if p.isAt(x.node) || !x.wanted() {
		return x
	}
	return t.ensureTarget(p.addr())
}

// matchTargets finds out which targets lead to links.
func (t *Table) matchTargets() {
	routes := make(map[Node]route, len(t.targets.values))
	for _, p := range t.peers.values {
		if !p.hasLink() {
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
		if x.route == direct {
			x.tried, x.last = true, Result{}
		}

		switch {
		case before == noRoute && x.route != noRoute:
			x.failures, x.last.Unwanted = 0, false
			x.since, x.due = t.now, t.now.Add(settleTime)
		case before != noRoute && x.route == noRoute:
			t.routeLost(x)
		}
	}
}

// routeLost makes a target due: immediately if its link had lasted, otherwise after a backoff.
func (t *Table) routeLost(x *target) {
	if t.now.Sub(x.since) < settleTime {
		x.flaps++
		x.due = t.now.Add(t.backoff(x))
	} else {
		x.failures, x.flaps, x.due = 0, 0, t.now
	}
	x.since = t.now
}
