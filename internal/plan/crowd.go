package plan

import (
	"slices"
	"time"
)

// A wrong list can have thousands of dead addresses. Treating them like other names fails in two ways. Each dial takes
// goroutines and a socket until it times out. And each one causes two steps, which look at every name, so the CPU time
// grows with the square of the list.
//
// So when there's a crowd of strangers, which are names that only discovery vouches for, they take turns, and their
// dials and failures share a few steps per second. A success still causes a step immediately. Names at which this node
// or a peer has met a node are never part of the crowd.

const (
	// minCrowd is more than the strangers of a cold start with 100 nodes.
	minCrowd = 128

	// crowdInterval is the time between steps for a crowd. It's less than maxOverrun, because it adds to a dial's duration.
	crowdInterval = 250 * time.Millisecond

	// maxCrowdDials limits a transport's concurrent dials of strangers. The mesh can start that many within the default
	// timeout, so further ones would lose their turn in its queue. Custom connections have no such queue, so there a
	// limit would delay the live nodes.
	maxCrowdDials = 3750
)

func (x *target) isStranger() bool {
	return x.reach.kind == unreached && !x.need.ofInstance && !x.need.awaited && !x.isReported()
}

// dialCrowd dials the strangers that would be due before the next step, starting with those that have waited longest.
func (pl *Planner) dialCrowd(strangers []*target) {
	next := pl.Now().Add(crowdInterval)
	pl.RequeueIfFuture(next)

	var due []*target
	room := maxCrowdDials
	for _, x := range strangers {
		x.dials.inCrowd = true
		if x.dials.running {
			room--
		} else if pl.nextDial(x).Before(next) {
			due = append(due, x)
		}
	}

	if len(due) > room && pl.cfg.Connector.LimitsDials {
		// If all nodes began at the top of the list, they'd all find a node at its end last.
		first := int(pl.cfg.Random() * float64(len(due)-1))
		due = slices.Concat(due[first:], due[:first])
		slices.SortStableFunc(due, func(a, b *target) int { return a.dials.began.Compare(b.dials.began) })
		due = due[:max(room, 0)]
	}
	for _, x := range due {
		pl.dial(x)
	}
}

// CanWait reports whether the result of a Connect can wait for the step at Actions.Next.
func (pl *Planner) CanWait(r Result) bool {
	x := pl.targets.get(r.Node)
	return r.Err != nil && !r.Self && x != nil && x.dials.inCrowd
}
