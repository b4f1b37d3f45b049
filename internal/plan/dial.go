package plan

import (
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/async/timing"
	"github.com/libcluster-go/cluster/status"
)

const (
	// stableLinkTime is how long a link must last for its target to be dialled immediately after
	// the loss.
	stableLinkTime = time.Second

	// reportedBackoff is the longest backoff for a node that peers report as alive.
	reportedBackoff = 2 * time.Second

	// recheckInterval is how often an alias that already leads to a peer is dialled again. At first
	// that happens more often, so that nodes behind a load balancer soon find each other.
	recheckInterval = 30 * time.Second

	// A single failed dial is worth a warning if it has taken at least slowDial.
	slowDial = 2 * time.Second

	// outdatedFor is how long the answer of a polled source may be outdated. It covers a cache and the next poll.
	outdatedFor = timing.CacheTime + 10*time.Second

	// At most maxWarnings nodes are logged as unreachable in each warningPeriod.
	maxWarnings   = 10
	warningPeriod = 10 * time.Minute

	// maxTimeoutFactor limits how far slow dials stretch the connect timeout.
	maxTimeoutFactor = 8
)

// dialTargets dials the targets that are due. There is no limit, so a node that doesn't answer
// never delays another.
func (t *Table) dialTargets() {
	for _, x := range t.targets.values {
		if x.dialling {
			continue
		}
		if !t.wanted(x) {
			x.idle = true
			continue
		}
		if x.idle { // a node that becomes ready starts without a backoff
			x.idle, x.failures, x.flaps, x.due = false, 0, 0, t.now
		}

		switch addr := x.node.Addr(); {
		case x.route == direct || addr == t.self.Addr(): // a dial would show nothing new
		case t.isDisconnecting(addr): // the result brings another step
		case t.await(x.due):
		default:
			x.dialling, x.began = true, t.now
			timeout := timing.NextTimeout(x.took, t.cfg.ConnectTimeout, maxTimeoutFactor*t.cfg.ConnectTimeout)
			t.actions.Connect = append(t.actions.Connect, Dial{x.node, timeout})
		}
	}
}

// connectEnded handles the result of a Connect.
func (t *Table) connectEnded(r Result) {
	x := t.targets.get(r.Node)
	x.dialling = false
	if x.outdated {
		x.outdated = false
		return
	}

	x.last, x.tried, x.took = r, true, t.now.Sub(x.began)
	x.toSelf = x.toSelf || r.Self
	reached := x.route != noRoute || t.isSelf(x.node)

	switch {
	case r.Err != nil && !r.Self:
		// The time of a slow attempt counts towards MaxBackoff.
		x.failures++
		if x.failures == 1 {
			x.warned = false
		}
		x.due = earlier(t.now.Add(t.backoff(x)), x.began.Add(timing.MaxBackoff))
		if !reached && !r.Partial && t.phase != left {
			t.reportFailure(x)
		}
	case !reached: // the link has ended already
		x.flaps++
		x.due = t.now.Add(t.backoff(x))
	default:
		age := t.now.Sub(x.since)
		x.failures, x.due = 0, t.now.Add(min(max(age, stableLinkTime), recheckInterval))
	}
}

// reportFailure emits the event of a failed dial, and asks for one warning per series of failures.
func (t *Table) reportFailure(x *target) {
	e := status.ConnectFailed{
		Time: t.now, Node: x.node, Topology: x.need.topology, Attempt: x.failures, Left: x.left, Err: x.last.Err,
	}
	t.emit(e)

	if !x.warned && x.needed() && x.deservesWarning() && !t.mayHaveLeft(x) {
		x.warned = true
		t.warnUnreachable(e)
	}
}

// warnUnreachable asks for a warning, unless there have been many. A source with hundreds of dead
// addresses, or a peer that invents members, would otherwise fill the log.
func (t *Table) warnUnreachable(e status.ConnectFailed) {
	if t.now.Sub(t.warningsSince) >= warningPeriod {
		t.warningsSince, t.warnings = t.now, 0
	}

	t.warnings++
	if t.warnings <= maxWarnings {
		t.actions.Unreachable = append(t.actions.Unreachable, e)
	} else if t.warnings == maxWarnings+1 {
		t.actions.MoreUnreachable = true
	}
}

// deservesWarning reports whether a target has failed for longer than is normal while its node
// starts, or during a planned restart.
func (x *target) deservesWarning() bool {
	if x.left {
		return x.failures >= 10 // 25 to 50 seconds of refused dials
	}
	return x.failures >= 5 || x.took >= slowDial // about a second of refused dials, or one dial of a silent host
}

// mayHaveLeft reports whether a target may fail only because its node has left in order, as in every rollout. A node
// hasn't left in order if its link has broken, if peers reach it, or if it answers. Otherwise the sources decide.
func (t *Table) mayHaveLeft(x *target) bool {
	if !x.hasListing() || x.need.remembered || x.need.reported || x.last.Refusals > 0 {
		return false
	}
	return !slices.ContainsFunc(t.sources, func(s *Source) bool { return t.expects(s, x) })
}

// expects reports whether a source is sure that a target's node is running.
func (t *Table) expects(s *Source, x *target) bool {
	l := s.listings.get(x.node)
	switch {
	case l == nil || l.keep || l.state == missing:
		return false
	case s.asked.IsZero(): // its answers are never outdated
		return l.current || !x.left
	case !t.hadPeer && t.listsSelf(s): // the answer is newer than this node, which reaches nobody
		return l.current
	default:
		return l.current && t.now.Sub(x.since) >= outdatedFor
	}
}

// backoff returns how long to wait after a failure.
func (t *Table) backoff(x *target) time.Duration {
	// Only a member's own name will be refused again. Another name may be a balancer with other nodes.
	if x.last.Unwanted && x.own {
		return timing.MaxBackoff
	}
	pause := timing.Backoff(x.failures+x.flaps, t.cfg.Random())
	if x.need.reported {
		return min(pause, reportedBackoff)
	}
	return pause
}

// identifyPeers reacts to a new link with a peer that seems to be unlisted. One of the listed names whose
// dials have failed may lead to that peer, so those names are dialled again immediately. Each new link
// causes at most one dial of each name.
func (t *Table) identifyPeers() {
	var newest time.Time
	for _, p := range t.peers.values {
		if p.linked && t.listedAs(p) == nil {
			newest = later(newest, p.linkedAt)
		}
	}

	for _, x := range t.targets.values {
		if x.need.requested && x.failures > 0 && x.began.Before(newest) {
			x.due = t.now
		}
	}
}
