package election

import (
	"math"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/linkapi"
)

// This file keeps track of a leader's side, which decides between two copies after a partition; see contender.beats.
//
// The side is the number of linked nodes, including the leader. The leader counts them when it starts the function, and
// again whenever a link breaks. A new link doesn't raise the side, or both sides would have the same size after the
// repair. With MinMembers above 1, the side is always 0, because a leader that was frozen has lost its promises, and must
// not win by an old side.
//
// A freeze is the hard case. Suppose that A, one of five nodes, is frozen, and that B has taken over with a side of 4.
// When A resumes, it still announces a side of 5. A then finds its old links closed, one by one, and makes new links at
// the same time, so B may hear of A's copy before A has counted again. That is why A may lower its side even after the
// copies have met, and why B waits a moment before it gives way.

const (
	// minLinkAge is how old a link must be to count after another has broken. A younger link may be part of the repair.
	minLinkAge = 3 * time.Second

	// recountTime is how long a leader waits for the other leader to lower its side.
	recountTime = time.Second
)

// sideOf returns the side of a node with that many links.
func sideOf(links int) uint8 { return uint8(min(1+links, math.MaxUint8)) }

// sideAfterBreak returns this node's side if one of the earlier links has broken, and otherwise 0. A node that leaves on
// purpose doesn't count, or each leader would send all its offers again for each node that a rollout stops.
func sideAfterBreak(earlier []linkapi.Link, s linkapi.Snapshot) uint8 {
	same := func(a, b linkapi.Link) bool { return a.Since.Equal(b.Since) && a.Node == b.Node }
	hasBroken := func(l linkapi.Link) bool {
		remains := slices.ContainsFunc(s.Links, func(o linkapi.Link) bool { return same(l, o) })
		return !remains && !s.Ended[l.Node.Addr()].OnPurpose
	}
	if slices.EqualFunc(earlier, s.Links, same) || !slices.ContainsFunc(earlier, hasBroken) {
		return 0
	}

	links := 0
	for _, l := range s.Links {
		if time.Since(l.Since) >= minLinkAge {
			links++
		}
	}
	return sideOf(links)
}

// updateSide brings the side of a running singleton up to date, and adds it to the election. counted is the result of
// sideAfterBreak.
func (t *tenure) updateSide(c *async.Clock, e *election, counted uint8) {
	// A side never rises once two copies have met. The copy that has given way could otherwise beat the winner too.
	mayChange := counted < t.side || !e.contested()
	if counted > 0 && t.side > 0 && mayChange {
		t.side = counted
	}
	e.self.side = t.side

	// No other leader can get below a side of 1, so a node that was frozen or cut off alone gives way at once.
	e.awaitsRecount = !t.beaten.Lasts(c, e.beaten(), recountTime) && t.side > 1
}
