package plan

import (
	"time"

	"github.com/libcluster-go/cluster/internal/async/timing"
)

const (
	// stableLinkTime is how long a link must last for its target to be dialled immediately after
	// the loss.
	stableLinkTime = time.Second

	// reportedBackoff is the longest backoff for a node that peers report as alive.
	reportedBackoff = 2 * time.Second

	// recheckInterval is the longest pause between two dials of an alias that already leads to a node.
	recheckInterval = 30 * time.Second

	// maxTimeoutFactor limits how far slow dials stretch the connect timeout.
	maxTimeoutFactor = 8
)

// A verdict says whether a target is dialled.
type verdict int

const (
	scheduled  verdict = iota // yes, at a known time
	underWay                  // it is being dialled
	blocked                   // not now; when that changes, its schedule goes on
	unrequired                // no; when that changes, it starts afresh
)

// nextDial says whether a name is dialled, and when. The first case that applies decides. A name that no source
// lists, and that no linked, reported or remembered peer has, isn't a target, and so is never dialled.
//
// A removed node dials as usual until it has left. After that it dials only the listed names, and gets no link.
func (t *Table) nextDial(x *target) (verdict, time.Time) {
	var never time.Time
	addr, cue := x.node.Addr(), x.cue

	switch {
	// Whether.
	case x.dials.running:
		return underWay, never
	case t.phase == left && !x.isListed():
		return unrequired, never // this node only wants to know whether a listed name leads to itself
	case t.phase != left && x.isListed() && !x.need.requested && !x.isReported():
		return unrequired, never // the sources have it only in Unready, and no peer is linked with it
	case addr == t.self.Addr():
		return blocked, never // it is this node's own address; for its other names, see dialSucceeded
	case x.route.kind == direct:
		return blocked, never // it is linked, and can't lead to another node
	case t.isDisconnecting(addr):
		return blocked, never // Connect and Disconnect must not overlap

	// When.
	case x.need.requested && x.dials.failures > 0 && x.dials.began.Before(t.unlistedLinkAt):
		return scheduled, t.now // a peer that seems unlisted has linked since; this name may lead to that peer
	case cue.kind == dialFailed: // whatever the reason, even a ban; see backoff
		// The time of a slow dial counts towards the longest pause.
		return scheduled, earlier(cue.at.Add(cue.backoff), x.dials.began.Add(timing.MaxBackoff))
	case cue.kind == shortLinkEnded:
		return scheduled, cue.at.Add(cue.backoff)
	case cue.kind == linkBegan:
		return scheduled, cue.at.Add(stableLinkTime) // it is an alias, which may lead to more nodes
	case cue.kind == dialSucceeded:
		// The name has led to a peer or to this node itself, but may be a load balancer with more nodes behind it.
		// The pauses double, so that those nodes soon find each other.
		age := cue.at.Sub(x.route.since)
		return scheduled, cue.at.Add(min(max(age, stableLinkTime), cue.backoff))
	default: // atRest, firstRequired, newlyReported or stableLinkEnded
		return scheduled, t.now
	}
}

// backoff returns how long to wait after a failed dial or a short link. That is 100 ms at first, and doubles each
// time up to 30 s, less a random part of up to half. While a peer reports the node, it is at most 2 s.
func (t *Table) backoff(x *target) time.Duration {
	// A member that has banned this node, or has been removed, will refuse again. That holds only for its own
	// name. Another name may be a balancer with other nodes.
	if x.dials.last.Unwanted && x.route.toMember {
		return timing.MaxBackoff
	}
	pause := timing.Backoff(x.dials.failures+x.dials.flaps, t.cfg.Random())
	if x.isReported() {
		return min(pause, reportedBackoff)
	}
	return pause
}

// A cue is the latest thing that has happened to a target. Its next dial counts from there.
type cue struct {
	kind    cueKind
	at      time.Time
	backoff time.Duration // the pause, or its limit after dialSucceeded; it is random, so it is drawn only once
}

type cueKind int

const (
	atRest          cueKind = iota // it is new or unrequired, and whatever happens to it doesn't count
	firstRequired                  // it has been at rest
	newlyReported                  // peers have begun to report an instance at its address
	linkBegan                      // it has gained its first link
	stableLinkEnded                // one of its links has ended after at least stableLinkTime
	shortLinkEnded                 // its last link has ended sooner
	dialSucceeded                  // it has led to a peer, or to this node
	dialFailed
)

// setCue notes what has just happened to a target.
func (t *Table) setCue(x *target, kind cueKind) {
	if x.cue.kind == atRest {
		return
	}

	x.cue = cue{kind: kind, at: t.now}
	switch kind {
	case dialFailed, shortLinkEnded:
		x.cue.backoff = t.backoff(x)
	case dialSucceeded:
		// With equal pauses, two nodes could take turns at a round-robin balancer, and each reach itself forever.
		x.cue.backoff = recheckInterval - time.Duration(t.cfg.Random()*float64(recheckInterval/2))
	default:
	}
}

// dials is the history of a target's calls of Connect.
type dials struct {
	running bool
	void    bool      // the running dial began while this node refused links, so its result means nothing
	began   time.Time // of the latest dial; zero if there was none

	tried bool          // a dial has ended, or none was needed
	last  Result        // of the last dial that has ended
	took  time.Duration // by that dial

	failures int  // since it was last linked
	warned   bool // those failures were logged
	flaps    int  // links in a row that didn't last for stableLinkTime
}

// dialTargets dials the targets that are due. There is no limit, so a node that doesn't answer
// never delays another.
func (t *Table) dialTargets() {
	for _, x := range t.targets.values {
		verdict, at := t.nextDial(x)
		switch {
		case verdict == unrequired:
			x.cue = cue{kind: atRest}
		case verdict != underWay && x.cue.kind == atRest: // a pod that becomes ready starts without a backoff
			x.cue = cue{kind: firstRequired, at: t.now}
			x.dials.failures, x.dials.flaps = 0, 0
		}

		if verdict == scheduled && !t.await(at) {
			x.dials.running, x.dials.began = true, t.now
			timeout := timing.NextTimeout(x.dials.took, t.cfg.ConnectTimeout, maxTimeoutFactor*t.cfg.ConnectTimeout)
			t.actions.Connect = append(t.actions.Connect, Dial{x.node, timeout})
		}
	}
}

// connectEnded handles the result of a Connect.
func (t *Table) connectEnded(r Result) {
	x := t.targets.get(r.Node)
	d := &x.dials
	d.running = false
	if d.void {
		d.void = false
		return
	}

	d.last, d.tried, d.took = r, true, t.now.Sub(d.began)
	x.route.toSelf = x.route.toSelf || r.Self
	reached := x.route.kind != noRoute || t.isSelf(x.node)

	switch {
	case r.Err != nil && !r.Self:
		d.failures++
		if d.failures == 1 {
			d.warned = false
		}
		t.setCue(x, dialFailed)
		if !reached && !r.Partial && t.phase != left {
			t.emitFailure(x)
		}
	case !reached: // the link has ended already
		d.flaps++
		t.setCue(x, shortLinkEnded)
	default:
		d.failures = 0
		t.setCue(x, dialSucceeded)
	}
}
