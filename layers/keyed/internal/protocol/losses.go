package protocol

import (
	"slices"

	"github.com/libcluster-go/cluster/internal/linkapi"
)

// This file decides which failed members count as lost. One whose time is up may still be adopted.

// maxLost is how many members a node remembers as lost.
const maxLost = 64

// Losses returns the members whose time is up, and whose values nobody has adopted. It returns each only once. A buddy
// refuses its list until it has adopted, so that's known when all lists are valid.
func (d *Directory) Losses() (lost []linkapi.Tombstone) {
	b := d.backups
	if b == nil || len(b.unsettled) == 0 {
		return nil
	}
	b.unsettled = slices.DeleteFunc(b.unsettled, func(v *failedMember) bool {
		return b.stages[v.remote.hash].isAdopted() || d.isMember(v.remote.hash)
	})
	if !d.hasAllLists() || len(d.awaitedMembers()) > 0 {
		return nil
	}

	for _, v := range b.unsettled {
		lost = append(lost, v.Tombstone)
		if v.Instance != "" { // hearsay is enough for a warning, but not to make a keeper that returns drop its mirror
			b.lost = append(b.lost, v.remote.hash)
		}
	}
	b.unsettled, b.lost = nil, b.lost[max(0, len(b.lost)-maxLost):]
	return lost
}

// postponeLosses keeps those of the lost members that may still be adopted for Losses, and returns the others.
func (d *Directory) postponeLosses(lost []*failedMember) (certain []linkapi.Tombstone) {
	for _, v := range lost {
		// A new node may give up on its predecessor before any news has told it of the adoption.
		if d.backups != nil && (v.mayBeBuddy(d) || v.remote.keepsBackups == mapUnknown) {
			d.backups.unsettled = append(d.backups.unsettled, v)
		} else {
			certain = append(certain, v.Tombstone)
		}
	}
	return certain
}

// watchAwaited leaves those of a member's awaited nodes to Losses whose time was up before this node heard of them. The member
// has yet to adopt them, and if it fails first, no other node may be left to report the loss.
func (d *Directory) watchAwaited(p *RemoteMember, awaited []uint64) {
	b := d.backups
	if p != nil && p.list != listValid {
		p.awaited = slices.DeleteFunc(slices.Clone(awaited), d.isKnown)
	}
	for _, v := range d.failed {
		if !v.mayReturn && !v.reported && v.Holds() && b.stages[v.remote.hash] != 0 && slices.Contains(awaited, v.remote.hash) {
			v.reported, b.unsettled = true, append(b.unsettled, v)
		}
	}
}

// inheritAwaited is like watchAwaited, for the nodes whose tombstones had expired before this node started. It knows only that
// a member awaited them, and has gone without sending its list. Their loss is reported under that member's name.
func (d *Directory) inheritAwaited(former map[string]*RemoteMember) {
	b := d.backups
	for _, p := range former {
		for _, hash := range p.awaited {
			if !d.isKnown(hash) && !b.isUnsettled(hash) {
				b.unsettled = append(b.unsettled, &failedMember{Node: p.Node, remote: &RemoteMember{hash: hash}})
			}
		}
	}
}

func (b *backups) isUnsettled(hash uint64) bool {
	return slices.ContainsFunc(b.unsettled, func(v *failedMember) bool { return v.remote.hash == hash })
}
