package plan

import "slices"

// This file tells package majority what discovery says about the nodes that this one can't reach, so that it can decide
// whether a wait for them may end.

// Unreached describes the listed nodes that may be running out of this node's reach. Unready ones don't count.
type Unreached struct {
	Count int
	// Refusing counts the other listed names that can't be dialed. They may run nothing, or be behind a firewall that rejects.
	Refusing int
	// RefusedAt has the addresses, listed or not, whose last dial failed although they weren't silent.
	RefusedAt []string
	Serving   bool // one of them passed its health check in the latest result
	// MayDrop means that a result has this node or a peer, and that no list has become empty. Otherwise, this node may be
	// cut off from discovery too, so a node that it no longer lists may still be running.
	MayDrop bool
	// PresumedDead means that the operator has set Config.BootstrapExpect to 1, which ends a new node's wait for them.
	PresumedDead bool
}

func (pl *Planner) unreached() Unreached {
	u := Unreached{
		MayDrop:      slices.ContainsFunc(pl.sources, pl.listsMember) && !slices.ContainsFunc(pl.sources, (*Source).isEmptied),
		PresumedDead: pl.cfg.BootstrapExpect == 1,
	}
	var spares int
	var addrs []string
	for _, x := range pl.targets.values {
		expects := func(s *Source) bool { return s.stillNames(x.node) && !s.listings.get(x.node).unready }
		n, last := x.mayHide(), &x.dials.last
		refuses := x.reach.kind == unreached && last.Err != nil && !x.reach.endedOnPurpose && !pl.isSelf(x.node)
		if refuses && last.Silent+last.Spare == 0 {
			u.RefusedAt = append(u.RefusedAt, x.node.Addr())
		}
		if n+last.Spare == 0 && !refuses || !slices.ContainsFunc(pl.sources, expects) {
			continue
		}

		switch {
		case n+last.Spare == 0:
			u.Refusing++
		case last.Unresolved && !u.MayDrop:
			n++ // the name may stand for the whole cluster, so it must not look like one half of a pair
		}
		u.Count, spares, addrs = u.Count+n, spares+last.Spare, append(addrs, last.SilentAt...)
		u.Serving = u.Serving || n > 0 && slices.ContainsFunc(pl.sources, func(s *Source) bool { return s.isServing(x.node) })
	}

	if spares > 0 && !slices.ContainsFunc(pl.sources, pl.listsOwnFamily) {
		u.Count += spares
	}
	// A dead host that's listed both by name and by address must not outnumber the survivor of a pair.
	slices.Sort(addrs)
	u.Count -= len(addrs) - len(slices.Compact(addrs))
	return u
}

func (s *Source) isEmptied() bool {
	return s.hadNames && !slices.ContainsFunc(s.listings.keys, s.stillNames)
}

// mayHide returns how many nodes may be running behind a name without a connection to this one.
func (x *target) mayHide() int {
	// A firewall or a sidecar may turn silence into a refusal. But a node that has never accepted a connection may just be
	// running another program, and one that has left stays in a cached result for a while.
	isRefused := x.dials.hasWorked && x.dials.last.Err != nil
	isBeingRedialed := x.reach.lastLink.Instance != "" && x.dials.last.Err == nil // silence takes seconds to show
	if x.reach.kind == unreached && !x.reach.endedOnPurpose && (isRefused || isBeingRedialed) {
		return max(x.dials.last.Silent, 1)
	}
	return x.dials.last.Silent
}
