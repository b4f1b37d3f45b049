package cluster

import "time"

// recheckInterval is how often a name is dialled again while it is linked, because it may
// lead to more nodes, or to others. In the first 30 seconds that happens more often, so that
// nodes behind a load balancer soon find each other.
const recheckInterval = 30 * time.Second

// toDial reports whether the node is to be linked.
func (x *member) toDial() bool { return x.wanted || x.reported != "" && !x.kept }

// identify makes names due that may lead to a link that no topology claims, because only a
// dial can tell. A node that has dialled this one may be one that could not be reached, and
// a dropped node may still be wanted by another name. Each link costs a name one dial at most.
func (m *members) identify(now time.Time) {
	var unlisted, dropped time.Time // when the newest link of each kind came up
	for _, l := range m.links {
		if m.isDropped(l.Link) {
			dropped = later(dropped, l.Since)
		} else if !l.claimed {
			unlisted = later(unlisted, l.Since)
		}
	}
	for _, x := range m.nodes {
		outdated := x.began.Before(dropped) || x.failures > 0 && x.began.Before(unlisted)
		if outdated && x.wanted && !x.last.unwanted {
			x.next = now
		}
	}
}

// dial finds the nodes that are due. There is no limit, so a node that doesn't answer never
// delays another.
func (m *members) dial(now time.Time, self Node, do *actions) {
	for n, x := range m.nodes {
		switch {
		case n.Addr() == self.Addr():
			x.last, x.resolved = outcome{self: true}, now
		case x.dialing || x.ownName || !x.toDial():
		case x.next.After(now):
			do.next = earlier(do.next, x.next)
		default:
			x.dialing, x.began = true, now
			do.dial = append(do.dial, n)
		}
	}
}

// disconnect finds the links that a strategy has dropped and no topology wants.
func (m *members) disconnect(now time.Time, do *actions) {
	for n, l := range m.links {
		switch {
		case !m.isDropped(l.Link) || l.disconnecting || m.mayBeWanted(l):
		case l.next.After(now):
			do.next = earlier(do.next, l.next)
		default:
			l.disconnecting = true
			do.disconnect = append(do.disconnect, n)
		}
	}
}

// hasDropped reports whether there are links to disconnect, or dials that may lead to some.
func (m *members) hasDropped() bool {
	dropped := false
	for _, l := range m.links {
		dropped = dropped || m.isDropped(l.Link)
	}
	for _, x := range m.nodes {
		dropped = dropped || x.dropped && x.dialing
	}
	return dropped
}

// mayBeWanted reports whether a host name that a topology wants may stand for the link's
// node, because it could not be resolved since the link came up.
func (m *members) mayBeWanted(l *link) bool {
	for n, x := range m.nodes {
		if _, isIP := n.IP(); x.wanted && !isIP && !x.ownName && x.resolved.Before(l.Since) {
			return true
		}
	}
	return false
}
