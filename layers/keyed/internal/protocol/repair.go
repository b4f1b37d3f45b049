package protocol

// This file detects the end of a partition, and repairs what the partition has broken.
//
// The lists rely on a node asking all those that rank above it. A partition breaks that, because a node asks only its
// members. To detect a partition, a node tells each member whether that member may have missed some of its uses of the
// map; see RemoteMember.ourUses. If so, the member does two things:
//
//   - It invalidates its lists, and requests them again. Values may have moved between any nodes on the other side.
//   - It starts a new epoch, in which it claims each value again at its next use. If the partition was long, the other
//     side may have its own value.
//
// That is the whole repair. A node that joins hasn't used the map yet, so it empties no cache.
//
// A cache needs one more rule, because the other side of a partition may have saved values. Usually a node of that side
// reports its uses when the two sides meet again. But if a rollout has replaced those nodes meanwhile, the new ones
// have nothing to report. A cache therefore remembers the addresses of members whose links broke. Until it has met a
// node at each of them, it treats every new member as the end of a partition.

// hearFrom notes that a member has the map, and has reported the given count of uses. If the member may have used the
// map during a partition, hearFrom starts the repair, and returns true.
func (d *Directory) hearFrom(p *RemoteMember, uses uint64) (foundPartition bool) {
	mayReplaceCutOffMember := p.mapState != hasMap && len(d.brokenAddrs) > 0
	p.mapState = hasMap

	foundPartition = uses > p.itsUses || mayReplaceCutOffMember
	if foundPartition {
		p.itsUses = uses
		delete(d.brokenAddrs, p.Node.Addr())
		d.startRepair(p)
	}
	return foundPartition
}

// startRepair stops trusting what this node knew before its partition from p ended: that its values are the only ones,
// and which keys the members have.
func (d *Directory) startRepair(p *RemoteMember) {
	d.epoch++
	if d.cache {
		d.invalidateList(p) // a cache's values don't move, so the other lists still hold
	} else {
		d.invalidateAllLists()
	}
}

// invalidateList stops trusting a member's list, and any reply that is on its way. It also fails the running claims,
// which have chosen from that list whom to ask.
func (d *Directory) invalidateList(p *RemoteMember) {
	p.list, p.replyIsStale = listUnknown, true
	d.invalidations++
}
