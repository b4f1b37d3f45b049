package membership

import (
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/timing"
	"github.com/libcluster-go/cluster/status"
)

const (
	// settleTime is how long a link must last for its target to be dialled immediately after
	// the loss, and how long the effect of a Disconnect may take.
	settleTime = time.Second

	// reportedBackoff is the longest backoff for a node that peers report as alive.
	reportedBackoff = 2 * time.Second

	// recheckInterval is how often an alias that already leads to a peer is dialled again. At first
	// that happens more often, so that nodes behind a load balancer soon find each other.
	recheckInterval = 30 * time.Second

	// A single failed dial is worth a warning if it has taken at least slowDial.
	slowDial = 2 * time.Second

	// hangTime is longer than most handshakes, and shorter than TCP's first retransmission.
	hangTime = 500 * time.Millisecond

	// maxTimeoutFactor limits how far slow dials stretch the connect timeout.
	maxTimeoutFactor = 8
)

// dialTargets dials the targets that are due. There is no limit, so a node that doesn't answer
// never delays another.
func (t *Table) dialTargets() {
	for _, x := range t.targets.values {
		if x.state == dialling {
			continue
		}
		if !x.wanted() {
			move(&x.state, idle)
			continue
		}

		if x.state == idle { // a node that becomes ready starts without a backoff
			move(&x.state, waiting)
			x.failures, x.flaps, x.due = 0, 0, t.now
		}
		move(&x.state, t.stateBetweenDials(x))

		switch addr := x.node.Addr(); {
		case x.route == direct || addr == t.self.Addr(): // a dial would show nothing new
		case t.disconnecting[addr]: // the result brings another step
		case x.due.After(t.now):
			t.stepAt(x.due)
		default:
			move(&x.state, dialling)
			x.began = t.now
			timeout := timing.NextTimeout(x.took, t.cfg.ConnectTimeout, maxTimeoutFactor*t.cfg.ConnectTimeout)
			t.actions.Connect = append(t.actions.Connect, Dial{x.node, timeout})
		}
	}
}

func (t *Table) stateBetweenDials(x *target) targetState {
	if x.route != noRoute || t.isSelf(x.node) {
		return reached
	}
	return waiting
}

// cancelDial ends the dial of a dropped IP address if it hangs. Otherwise the drop, which waits for
// that dial, would hit a new node that takes the address in the next seconds.
//
// Other dials go on, because they show which peer the drop is meant for.
func (t *Table) cancelDial(x *target) {
	if _, isIP := x.node.IP(); !isIP || x.cancelled {
		return
	}
	if due := x.began.Add(hangTime); due.After(t.now) {
		t.stepAt(due)
		return
	}

	x.cancelled = true
	t.actions.Cancel = append(t.actions.Cancel, x.node)
}

// connectEnded takes the result of a Connect.
func (t *Table) connectEnded(r Result) {
	// This step has applied the drops that waited for the dial, so delete them. The next step may
	// come much later, when another instance has the address.
	t.drops = slices.DeleteFunc(t.drops, func(d drop) bool { return d.node == r.Node })

	x := t.targets.get(r.Node)
	cancelled := x.cancelled
	x.cancelled = false
	if cancelled && r.Err != nil { // which says nothing about the node
		move(&x.state, t.stateBetweenDials(x))
		return
	}

	x.last, x.tried, x.took = r, true, t.now.Sub(x.began)
	if !r.Unresolved {
		x.resolved = x.began
	}
	if r.Self {
		x.shared = true
	}
	move(&x.state, t.stateBetweenDials(x))

	switch {
	case r.Err != nil && !r.Self:
		// The time of a slow attempt counts towards MaxBackoff.
		x.failures++
		if x.failures == 1 {
			x.warned = false
		}
		x.due = earlier(t.now.Add(t.backoff(x)), x.began.Add(timing.MaxBackoff))
		if x.state == waiting && !r.Partial {
			t.reportFailure(x)
		}
	case x.state == waiting: // the link has ended already
		x.flaps++
		x.due = t.now.Add(t.backoff(x))
	default:
		age := t.now.Sub(x.since)
		x.failures, x.due = 0, t.now.Add(min(max(age, settleTime), recheckInterval))
	}
}

// reportFailure emits the event of a failed dial, and asks for one warning per series of failures.
func (t *Table) reportFailure(x *target) {
	e := status.ConnectFailed{Time: t.now, Node: x.node, Topology: x.need.topology, Attempt: x.failures, Left: x.left, Err: x.last.Err}
	t.emit(e)

	if !x.warned && x.needed() && x.deservesWarning() {
		x.warned = true
		t.actions.Unreachable = append(t.actions.Unreachable, e)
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

// backoff returns how long to wait after a failure.
func (t *Table) backoff(x *target) time.Duration {
	if x.last.Unwanted {
		return timing.MaxBackoff
	}
	pause := timing.Backoff(x.failures+x.flaps, t.cfg.Random())
	if x.need.reported {
		return min(pause, reportedBackoff)
	}
	return pause
}

// identifyPeers redials listed names when an unlisted link appears, since one of them may lead to
// that peer. The peer may be a listed node that this one couldn't reach, or a dropped peer that is
// listed under another name. Each new link causes at most one dial of each name.
func (t *Table) identifyPeers() {
	var newestUnlisted, newestDropped time.Time
	for _, p := range t.peers.values {
		if p.state == dropped {
			newestDropped = later(newestDropped, p.linkedAt)
		} else if p.state == linked && t.listedAs(p) == nil {
			newestUnlisted = later(newestUnlisted, p.linkedAt)
		}
	}

	for _, x := range t.targets.values {
		if !x.need.requested {
			continue
		}
		mayWorkNow := x.failures > 0 && x.began.Before(newestUnlisted)
		if mayWorkNow || x.began.Before(newestDropped) {
			x.due = t.now
		}
	}
}
