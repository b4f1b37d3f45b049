package election

import (
	"cmp"
	"slices"

	"github.com/libcluster-go/cluster/internal/linkapi"
)

// This file decides where each singleton should run. It is pure. It only says who goes first in the election of
// claim.go, so two nodes that disagree may delay a singleton, but can't start a second copy.
//
// A singleton goes to the candidate with the highest priority, and then the lowest load. Rendezvous hashing breaks
// ties. In a rollout, the node that has just started runs nothing, so it gets the singletons of the next node that
// stops. By the hash alone, most of them would go to old nodes, and would have to move again.
//
// A running singleton moves to a higher priority, or with Rebalance to a lower load at the same priority. It never
// moves to a lower priority, so the two settings can't pass it back and forth.
//
// Each group of tasks is placed by itself. If all shared their loads, a node with many shards would seem full, even if
// those have no tasks. A few heavy singletons, or another group's shards, would then pile up on the other nodes.

// loads says how many singletons of one group each member claims or runs. Its index is contender.index.
type loads []int

// A placement says where one singleton runs, and where it should run.
type placement struct {
	key        uint64      // the hash of the singleton's name
	contenders []contender // the members that offer the singleton; this node is the last
	orphaned   bool        // see election.orphaned
	rebalance  bool

	// place sets these fields.
	topPriority uint8      // the highest priority of any contender
	leader      *contender // a contender that claims or runs the singleton, or nil
	target      *contender // the contender that should run the singleton, or nil
}

// place sets the target of each singleton of a group. The singletons are sorted by name.
func place(group []*placement, current loads) {
	planned := slices.Clone(current)
	for _, p := range group {
		p.survey()
		p.target = p.leader
		if p.leader != nil {
			continue
		}

		p.target = p.best(planned, (*contender).isCandidate)
		if p.target != nil {
			planned[p.target.index]++ // or the member with the lowest load would get all free singletons
		}
	}

	rebalance(group, planned)
	prefer(group, planned)
}

// rebalance changes the targets of singletons with Rebalance, until none has a candidate of its leader's priority that
// runs two singletons fewer. The fullest members give first, so that no member gives more than it must.
func rebalance(group []*placement, planned loads) {
	lowest, highest := slices.Min(planned), slices.Max(planned)
	movable := make([][]*placement, len(planned)) // by leader
	for _, p := range group {
		if p.leader != nil && p.rebalance && planned[p.leader.index] > lowest+1 {
			movable[p.leader.index] = append(movable[p.leader.index], p)
		}
	}

	// If singletons moved in the order of their names, a new node would get "import 1" to "import 50", and never
	// "mail 1".
	for _, held := range movable {
		slices.SortFunc(held, func(a, b *placement) int { return cmp.Compare(a.key, b.key) })
	}

	for level := highest; level > lowest+1; level-- {
		for from := range movable {
			for planned[from] == level && len(movable[from]) > 0 {
				movable[from][0].moveToLowerLoad(planned)
				movable[from] = movable[from][1:]
			}
		}
	}
}

// moveToLowerLoad plans a move of a running singleton, if a member of its leader's priority runs two singletons fewer.
//
// Suppose that every function fails on A, which therefore stays empty. A singleton that A leaves to the others stays
// where it is, but counts as A's. Otherwise one singleton after another would be stopped for A.
func (p *placement) moveToLowerLoad(planned loads) {
	to := p.best(planned, func(c *contender) bool { return c.ready && c.priority == p.leader.priority })
	if to == nil || planned[to.index] > planned[p.leader.index]-2 {
		return
	}

	planned[p.leader.index]--
	planned[to.index]++
	if to.isCandidate() {
		p.target = to
	}
}

// prefer changes the target of each singleton that has a candidate with a higher priority than its leader.
//
// It comes after rebalance, which must not count on these moves. They never happen while the preferred nodes keep
// crashing, and Rebalance would then stop other singletons each minute, to fill a leader that is still full.
func prefer(group []*placement, planned loads) {
	for _, p := range group {
		if p.leader == nil || p.leader.priority == p.topPriority {
			continue
		}
		isPreferred := func(c *contender) bool { return c.priority > p.leader.priority && c.isCandidate() }
		if to := p.best(planned, isPreferred); to != nil {
			p.target = to
		}
	}
}

// survey sets the fields leader and topPriority.
func (p *placement) survey() {
	for i := range p.contenders {
		c := &p.contenders[i]
		p.topPriority = max(p.topPriority, c.priority)
		if c.stage >= linkapi.Claiming && p.leader == nil {
			p.leader = c
		}
	}
}

// best returns the contender that comes first for the singleton, of those for which counts is true, or nil.
func (p *placement) best(l loads, counts func(*contender) bool) (best *contender) {
	for i := range p.contenders {
		if c := &p.contenders[i]; counts(c) && (best == nil || p.outranks(c, best, l)) {
			best = c
		}
	}
	return best
}

// outranks reports whether a comes before b as the node to run the singleton.
//
// Loads don't count after a crash. Suppose that A and B keep crashing. Whenever A crashes, B has just restarted, and is
// empty. The two would pass all their singletons back and forth, and none to a healthy node.
func (p *placement) outranks(a, b *contender, l loads) bool {
	switch {
	case a.priority != b.priority:
		return a.priority > b.priority
	case !p.orphaned && l[a.index] != l[b.index]:
		return l[a.index] < l[b.index]
	case a.score != b.score:
		return a.score > b.score
	}
	return a.instance < b.instance
}
