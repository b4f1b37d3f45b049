package protocol

import (
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/majority"
)

// This file decides when a buddy B adopts the mirror of a failed member H. adoption.go has the steps.
//
// An "early" adoption is safe. It needs the majority, a witness or a pair's lease (see buddy.go), and the answer of
// every node that may have a later mirror. Otherwise all nodes await H as they do without backups. When H's time is up,
// B takes the same steps anyway, as soon as it's in the majority. Such a "late" adoption uses an outdated mirror if H has
// gone on without B, but the values would otherwise be lost. ReviewMirror has the exceptions.

const (
	// adoptionDelay is how long a node must have been no member before its buddy fences it. That node's reads have ended by then.
	adoptionDelay = TrustTime + TrustTime/4
	// fenceTimeout is how long a fenced node that has returned waits for its adoption. Two such adoptions could otherwise
	// wait for each other, because a fenced node can't adopt.
	fenceTimeout = 3 * time.Second
)

// A Verdict says what to do with a mirror.
type Verdict int

// The verdicts about a mirror.
const (
	Keep       Verdict = iota // its node is a member, or the mirror is gone
	Wait                      // its node is missing or fenced, but can't be adopted yet
	AdoptEarly                // the mirror is current, if all members consent
	AdoptLate                 // its node's time is up
)

// ReviewMirror drops a mirror that must not be adopted, and says what to do otherwise. Call it regularly while the
// verdict isn't Keep. After a drop, call SetMembers.
func (d *Directory) ReviewMirror(r *Mirror, now time.Time, inMajority bool) Verdict {
	b, v := d.backups, d.failed[r.Instance]
	if b.mirrors[r.Instance] != r || v == nil && !d.ownsFence(r) {
		return Keep
	}

	if v != nil {
		r.returnedAt = time.Time{}
		if !inMajority && now.Sub(v.noticed) >= d.noticeTime()/2 {
			r.outnumberedAt, r.missesWitness = now, v.isOverdue && r.missesWitness || d.missesWitness(r)

			// After a reset, it's far more likely that the node has crashed, and that the lease's store is down.
			r.WasBeaten = r.WasBeaten || v.End != linkapi.EndReset && isPair(r.witnesses) && d.awaitsLease(r.Instance)
		}
	} else if r.returnedAt.IsZero() {
		r.returnedAt = now
	}

	// A node on its own can adopt an outdated mirror, because it gives the values to nobody, and drops them if it was wrong.
	hasOutwaited := v != nil && v.isOverdue && d.isProbablyOutdated(r, v) && d.hasOtherKeeper(r)

	// Copies that were stored may be in this node's own backup, and would outlive an adoption that it gives up.
	mayGiveUp := !r.isStored || b.stages[d.selfHash()].isFenced()
	hasReturned := v == nil && now.Sub(r.returnedAt) >= fenceTimeout && mayGiveUp
	switch {
	case hasReturned, hasOutwaited && inMajority:
		d.dropAdopted(r.hash)
		d.dropMirror(r)
		return Keep
	case !inMajority:
		return Wait
	case (r.replacesHandoff(v) || r.covers > 0) && d.awaitsWitness(r): // only a node's mirror of itself covers a term
		return Wait // after a reset, the node's buddy may be running, and may have adopted it
	case d.mayAdoptEarly(r, v) && (v == nil || v.isOverdue || now.Sub(v.noticed) >= adoptionDelay):
		return AdoptEarly
	case v != nil && v.isOverdue && (!isPair(r.witnesses) || !d.awaitsLease(r.Instance)):
		return AdoptLate
	}
	return Wait
}

// isProbablyOutdated reports whether this node was outnumbered until the time of a mirror's node was up. Its side takes the
// others for dead in the end. But they're probably running, and a witness among them has a later mirror.
func (d *Directory) isProbablyOutdated(r *Mirror, v *failedMember) bool {
	lastChance := v.Deadline(d.failoverDelay.For(v.Tombstone) - d.noticeTime())
	wasOutnumbered := v.End == linkapi.EndSilent && !v.Replaced && r.outnumberedAt.After(lastChance)
	hasStoppedHere := v.LostValues() || r.replacesHandoff(v) // it may have left its values to its buddy
	return wasOutnumbered && r.missesWitness && !r.isStored && !hasStoppedHere
}

// replacesHandoff reports whether the mirror's node has stopped and left its values in it. v is that node, or nil.
func (r *Mirror) replacesHandoff(v *failedMember) bool {
	return r.passedBy == r.Instance || r.WasPassed() && v != nil && v.LostValues()
}

// mayAdoptEarly reports whether this node can ask every node that may have a later mirror, and has a witness. v is nil
// if the mirror's node has returned.
func (d *Directory) mayAdoptEarly(r *Mirror, v *failedMember) bool {
	if d.backups.stages[d.selfHash()].isFenced() { // otherwise, two nodes could adopt each other
		return false
	}

	// A witness that was reset isn't behind the same cut as a node that fell silent.
	isSilent := v != nil && v.End == linkapi.EndSilent
	mayBeBuddy := func(hash uint64) bool { return !isSilent || !slices.Contains(r.killed, hash) }
	if slices.ContainsFunc(r.strangers, mayBeBuddy) || r.WasPassed() {
		return false
	}
	for _, other := range d.failed {
		// A witness that has failed may have had a later mirror, even if nobody waits for it any more.
		mayHaveMirror := slices.Contains(r.witnesses, other.remote.hash) || other.mayReturn && other.mayBeBuddy(d)
		if other != v && mayHaveMirror && !d.mayAdoptWithout(other, r, v) {
			return false
		}
	}

	if d.hasWitness(r) {
		return r.outnumberedAt.IsZero() // otherwise the node may have gone on alone; see isOutvoted
	}
	return isPair(r.witnesses) && v != nil && !v.isOverdue && d.backups.duel(r.Instance) == majority.DuelWon
}

// missesWitness reports whether one of a mirror's witnesses has fallen silent, and may be running. One that shares a
// distant place with the mirror's node has probably died with it.
func (d *Directory) missesWitness(r *Mirror) bool {
	at := d.LastKnown(r.Instance).places
	for _, v := range d.failed {
		hasDied := v.Replaced || v.LostValues() || at.closeness(v.remote.places) > at.closeness(d.backups.places)
		if slices.Contains(r.witnesses, v.remote.hash) && v.End == linkapi.EndSilent && !hasDied {
			return true
		}
	}
	return false
}

// awaitsWitness reports whether one of a mirror's witnesses has failed, and still has time to return.
func (d *Directory) awaitsWitness(r *Mirror) bool {
	for _, v := range d.failed {
		if slices.Contains(r.witnesses, v.remote.hash) && v.hasTime() {
			return true
		}
	}
	return false
}

// hasWitness reports whether one of a mirror's witnesses is a member. That witness or this node has to be staying. Nodes that
// have drained leave no tombstone, so the mirror's node would have nobody to wait for, and would go on alone.
func (d *Directory) hasWitness(r *Mirror) bool {
	for _, p := range d.remotes {
		areLeaving := linkapi.IsLeaving(p.State, p.Reason) && linkapi.IsLeaving(d.self.State, d.self.Reason)
		if p.hash != r.hash && slices.Contains(r.witnesses, p.hash) && !slices.Contains(r.neighbors, p.hash) && !areLeaving {
			return true
		}
	}
	return false
}

// mayBeBuddy reports whether a failed member is known to keep backups.
func (v *failedMember) mayBeBuddy(d *Directory) bool {
	return v.remote.keepsBackups == hasMap || d.backups.stages[v.remote.hash] != 0
}

// hasOtherKeeper reports whether a member besides the mirror's node keeps backups.
func (d *Directory) hasOtherKeeper(r *Mirror) bool {
	for _, p := range d.remotes {
		if p.hash != r.hash && p.keepsBackups == hasMap {
			return true
		}
	}
	return false
}

// IsNeededAsBuddy reports whether a leaving node should stay, because it has the only backup of values that are about
// to get another: their node is choosing a new buddy, or this node is about to adopt them. It also stays for a moment
// after a reset if no other member keeps backups, because the mirror's node may be about to return or restart.
func (d *Directory) IsNeededAsBuddy(now time.Time, inMajority bool) bool {
	if d.backups == nil {
		return false
	}
	for instance, r := range d.backups.mirrors {
		v := d.failed[instance]
		isJustReset := v != nil && v.End == linkapi.EndReset && now.Sub(v.noticed) < adoptionDelay
		if r.Len() > 0 && isJustReset && !d.hasOtherKeeper(r) {
			return true
		}

		isChoosing := v == nil && !r.WasPassed()
		// The adoption may depend on that of a neighbor, which takes just as long.
		awaitsNeighbor := v != nil && len(r.neighbors) > 0 && !r.WasPassed() && now.Sub(v.noticed) < 2*adoptionDelay
		isAdoptable := v != nil && inMajority && (v.isOverdue || awaitsNeighbor || d.mayAdoptEarly(r, v))
		if !isChoosing && !isAdoptable {
			continue
		}
		for _, p := range d.remotes {
			canTakeOver := p.keepsBackups == hasMap || v != nil && p.MayHaveMap()
			if p.Instance != instance && canTakeOver && !linkapi.IsLeaving(p.State, p.Reason) {
				return true
			}
		}
	}
	return false
}
