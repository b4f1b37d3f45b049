package protocol

import "slices"

// This file keeps a member that can't send a new list from holding up all keys.
//
// Suppose that A has B's list {j} and C's list {k}, and is then cut off from both. B may now give j to C, so neither
// list can be trusted. But their union {j, k} still can, because nobody creates a key before it has asked or awaited
// each node that outranks it. If A outranks B and C for a third key, neither of them has that key, and A can create it
// without waiting for them.
//
// For that reason, invalid lists aren't discarded, but are added to that union. A member whose list is there may have
// any key that the union allows, or that it has asked for since, and no other.
//
// The invariant, which TestWalks checks, is this: if a key exists elsewhere, the lists together name a member that has
// it, or is awaited, or says in its next reply that the lists are invalid.
//
// After a long partition, B and C stop waiting for A and create any key, so the union is wrong too. A claim therefore
// relies on it only if the member is awaited or slow, and the repair starts again when the member's list arrives.
//
// A member that is lost, or that leaves out of sight, also invalidates all lists, because it sends no next reply.

// Beyond these limits, the union of invalid lists is dropped. Each member without a valid list may then have any key.
const (
	// maxUnionParts limits how many sets of keys and how many ranks the union keeps, because each slows every fetch.
	maxUnionParts  = 1024
	maxUnionHashes = 1 << 20
)

// A listUnion is the union of the members' invalid lists. A single list may be wrong, but together they still show
// which keys can't exist elsewhere. The union keeps the lists' sets as they are, because to merge them would take time
// for each key.
type listUnion struct {
	// ranksBelowUs holds, for each member whose list of keys is kept here, a function that reports whether this node has
	// the higher rendezvous score for a key. If not, the key may exist without being in any list.
	ranksBelowUs map[string]func(hash uint64) bool
	sets         []KeySet
	hashes       int // the total number of key hashes in sets, which maxUnionHashes limits
}

func (l *listUnion) mayHave(hash uint64) bool {
	for _, ranksBelowUs := range l.ranksBelowUs {
		if !ranksBelowUs(hash) {
			return true
		}
	}
	return slices.ContainsFunc(l.sets, func(set KeySet) bool { return set[hash] })
}

// mayHaveByUnion reports whether a slow or failed member may have a key. If its own list of keys is invalid, the union
// of all invalid lists decides.
func (d *Directory) mayHaveByUnion(p *RemoteMember, hash uint64) bool {
	if p.list != listInUnion {
		return p.mayHave(hash)
	}
	return p.hasWanted(hash) || d.union.mayHave(hash)
}

// mayHaveAnyKey reports whether nothing is known about which keys a member has, not even from an invalid list.
func (p *RemoteMember) mayHaveAnyKey() bool {
	hasList := p.list == listValid && p.ranksBelowUs != nil
	return p.MayHaveMap() && !hasList && p.list != listInUnion
}

// moveToUnion stops trusting a member's list of its keys. It adds the list to the union of invalid lists, which still
// limits where a key can be.
func (d *Directory) moveToUnion(p *RemoteMember) {
	limitsKeys := p.MayHaveMap() && !p.mayHaveAnyKey()
	d.invalidateList(p)
	if !limitsKeys {
		return
	}

	p.list = listInUnion
	if d.union.ranksBelowUs == nil {
		d.union.ranksBelowUs = map[string]func(uint64) bool{}
	}
	if p.ranksBelowUs != nil {
		d.union.ranksBelowUs[p.Instance] = p.ranksBelowUs
	}
	for _, set := range []KeySet{p.listed, p.wantedBefore, p.wanted} {
		if len(set) > 0 {
			d.union.sets, d.union.hashes = append(d.union.sets, set), d.union.hashes+len(set)
		}
	}
	p.listed, p.wantedBefore, p.wanted = nil, nil, KeySet{}
}

// invalidateAllLists stops trusting each member's list of its keys, because values may have moved unseen. It keeps only
// the union of the lists. departed adds the former members that have just departed; see invalidateIfDeparted.
func (d *Directory) invalidateAllLists(departed ...*RemoteMember) {
	// If one member may have had any key, it may have given any key to the others.
	isComplete := !slices.ContainsFunc(departed, (*RemoteMember).mayHaveAnyKey)
	for _, p := range departed {
		d.moveToUnion(p)
	}
	for p := range d.remotesAndFailed {
		if p.mayHaveAnyKey() && d.isMemberOrAwaited(p.Instance) {
			isComplete = false
		}
		d.moveToUnion(p)
	}

	if !isComplete {
		d.dropUnion()
	}
	d.trimUnion()
}

// trimUnion discards the union if it is too large, or once no member's list is in it.
func (d *Directory) trimUnion() {
	if len(d.union.sets)+len(d.union.ranksBelowUs) > maxUnionParts || d.union.hashes > maxUnionHashes {
		d.dropUnion()
	}
	for p := range d.remotesAndFailed {
		if p.list == listInUnion {
			return
		}
	}
	d.union = listUnion{}
}

// dropUnion discards the union. Each member without a valid list may then have any key.
func (d *Directory) dropUnion() {
	d.union = listUnion{}
	for p := range d.remotesAndFailed {
		if p.list == listInUnion {
			p.list = listUnknown
		}
	}
	for _, v := range d.failed {
		v.onReturn = nil
	}
}
