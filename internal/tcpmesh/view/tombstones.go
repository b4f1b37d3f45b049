package view

import (
	"cmp"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/tcpmesh/wire"
	"github.com/libcluster-go/cluster/transport"
)

// This file remembers which members have failed, so that nobody takes over their work too early. Tombstones spread by
// flooding, and the highest revision wins. Unlike in SWIM, a node refutes its tombstone before it hears any accusation.
//
// Whenever a node loses a link with a member, or a peer's report of one, it keeps that member's tombstone. It tells
// its peers, also later ones, and they rebroadcast whatever changes their own copy. A tombstone records a graceful
// leave if the node was leaving, had no work and discarded no values. So a node that has missed a graceful leave learns
// of it from any peer.
//
// A member has failed once nothing makes it a member any more. Each node notes that time itself. It adopts a peer's
// time only from a tombstone that changes its own, so a peer that notices late starts no second wait. A member that has
// returned in the meantime always gets a newer tombstone, because a node with work raises its revision when one of its
// links breaks.
//
// Only the successor at an address declares the earlier instances replaced, and only once it has joined. By then it
// has learned from its peers whether they left gracefully. A node that has been cut off could mistake an orderly
// restart for a crash.

// MinTombstones is how many tombstones a node can keep. If Config.MaxPeers is larger, that is the limit.
const MinTombstones = 1024

// A tombstone is what this node knows about an instance that is gone, or may be gone soon.
type tombstone struct {
	contract.Tombstone

	confirmed bool   // true if the instance ceased to be a member at Since, and didn't just lose one link
	member    bool   // true if the instance is still a member in this node's view, or is one again
	met       bool   // true if the instance has ever been a member in this node's view
	logged    bool   // true once a warning about the keyed values that the instance lost has been queued
	change    uint64 // the sequence number of the tombstone's last change that peers must be sent
}

func (d *tombstone) leftGracefully() bool { return d.Leaving && !d.HasWork() && !d.LostValues() }

// replace adopts the contents of t, but keeps Since and Replaced. A node that has moved isn't replaced at its new
// address.
func (d *tombstone) replace(t contract.Tombstone) {
	t.Since, t.Replaced = d.Since, d.Replaced && t.Node == d.Node
	d.Tombstone = t
}

func (d *tombstone) frame(id wire.Instance) wire.Tombstone {
	g := wire.Tombstone{Tombstone: d.Tombstone, ID: id, Confirmed: d.confirmed}
	if !d.member {
		g.Age = time.Since(d.Since)
	}
	return g
}

type tombstones struct {
	byID    map[wire.Instance]*tombstone
	changes uint64 // counts the rebroadcasts, so that each peer gets only the tombstones that have changed
	left    bool   // true while this node ends all of its links on purpose, and so keeps no tombstones

	reviewed bool                 // true if membership hasn't changed since the tombstones were last checked against it
	failed   []contract.Tombstone // caches the result of Failed until the next change
	// losses is the former members that have lost keyed values, until Losses returns them for logging.
	losses []wire.Tombstone
}

// SetLeft notes whether this node is ending all of its links on purpose. The other members haven't failed then, so it
// keeps no tombstones.
func (v *View) SetLeft(left bool) {
	v.tombstones.left = left
	if left && len(v.tombstones.byID) > 0 {
		clear(v.tombstones.byID)
		v.markDirty()
	}
}

// keepTombstone remembers a member that may be about to fail, with its last record r, unless its tombstone is
// at least as new. r is nil if no record has arrived.
func (v *View) keepTombstone(id wire.Instance, n transport.Node, r *wire.Record) {
	if r == nil {
		r = &wire.Record{}
	}
	d := v.tombstones.byID[id]
	if d != nil && d.Revision >= r.Revision {
		return
	}

	t := r.Tombstone(id, n)
	if d == nil {
		if !v.makeRoom(t.HasWork(), v.peers[id] != nil) {
			return
		}
		d = &tombstone{member: true, met: true}
		d.Since = time.Now()
		v.tombstones.byID[id] = d
	}
	d.replace(t)
	v.rebroadcast(d)
	v.markDirty()
}

// keepDisplaced keeps the tombstones of the unlinked members at an address that this node or a peer has just taken.
func (v *View) keepDisplaced(addr string) {
	for r := range v.reports {
		if v.own[r.id] == "" && r.node.Addr() == addr {
			v.keepTombstone(r.id, r.node, v.bestRecord(r.id))
		}
	}
}

// isDisplaced reports whether an instance is no member because this node or a peer has its address.
func (v *View) isDisplaced(id wire.Instance, n transport.Node) bool {
	return v.own[id] == "" && v.ownAddrs[n.Addr()] > 0
}

// handleTombstone merges a peer's tombstone frame into this node's table, and rebroadcasts it if that changes anything.
func (v *View) handleTombstone(payload []byte) error {
	g, err := wire.DecodeTombstone(payload)
	if err != nil || g.ID == v.self || g.Age >= contract.TombstoneTTL {
		return err
	}
	if p := v.peers[g.ID]; p != nil && p.record.Revision >= g.Revision {
		return nil
	}

	d, known := v.tombstones.byID[g.ID]
	if !known {
		if !v.makeRoom(g.Awaited(), false) {
			return nil
		}
		d = &tombstone{Tombstone: g.Tombstone, confirmed: g.Confirmed}
		d.Since = time.Now().Add(-g.Age)
		v.tombstones.byID[g.ID] = d
	}
	if d.merge(g, time.Now()) || !known {
		v.rebroadcast(d)
		v.markDirty()
	}
	return nil
}

// merge adds what a peer knows, and reports whether that has changed the tombstone.
func (d *tombstone) merge(g wire.Tombstone, now time.Time) (changed bool) {
	confirms := g.Revision == d.Revision && g.Confirmed && !d.confirmed && !d.member
	if g.Revision > d.Revision || confirms {
		d.replace(g.Tombstone)
		d.confirmed, changed = g.Confirmed, true
		if since := now.Add(-g.Age); since.After(d.Since) {
			d.Since = since
		}
	}

	if g.Replaced && !d.Replaced && g.Node == d.Node {
		d.Replaced, changed = true, true
	}
	return changed
}

// makeRoom reports whether there is room for another tombstone. When the table is full, those of members that may
// return with work (awaited) evict the others. A tombstone evicts one of equal priority only if this node lost the link
// itself. Otherwise full nodes would keep telling each other what they have just deleted.
func (v *View) makeRoom(awaited, ownLink bool) bool {
	switch {
	case v.tombstones.left:
		return false
	case len(v.tombstones.byID) < max(v.maxPeers, MinTombstones):
		return true
	case !awaited && !ownLink:
		return false
	case v.deleteOldest(false):
		return true
	}
	return awaited && ownLink && v.deleteOldest(true)
}

// deleteOldest deletes the oldest tombstone of a member that may return with work, or, if awaited is false, of any
// other member. It reports false if there is none.
func (v *View) deleteOldest(awaited bool) bool {
	var oldest *tombstone
	var oldestID wire.Instance
	for id, d := range v.tombstones.byID {
		if d.Awaited() == awaited && (oldest == nil || d.Since.Before(oldest.Since)) {
			oldest, oldestID = d, id
		}
	}

	if oldest != nil {
		delete(v.tombstones.byID, oldestID)
	}
	return oldest != nil
}

// ExpireTombstones forgets the instances that have been gone for contract.TombstoneTTL. The mesh calls it regularly.
func (v *View) ExpireTombstones() {
	for id, d := range v.tombstones.byID {
		needed := d.member && v.peers[id] == nil
		if !needed && time.Since(d.Since) >= contract.TombstoneTTL {
			delete(v.tombstones.byID, id)
			v.markDirty()
		}
	}
}

// reviewTombstones finds out which members have failed, returned or been replaced. It runs after a change is complete,
// because a member may lose one report and gain another in the same frame.
func (v *View) reviewTombstones() {
	if v.tombstones.reviewed || len(v.tombstones.byID) == 0 {
		return
	}
	v.tombstones.reviewed = true

	unlinked, ownAddr := v.unlinkedMembers(), v.own[v.self].Addr()
	for id, d := range v.tombstones.byID {
		p := v.peers[id]
		switch {
		case p != nil && p.record.Revision >= d.Revision:
			delete(v.tombstones.byID, id)
			continue
		case p != nil || unlinked[id] != "":
			d.member, d.met, d.confirmed = true, true, false
			continue
		case d.member:
			d.member, d.confirmed, d.Since = false, true, time.Now()
			if d.Awaited() {
				v.rebroadcast(d)
			}
		}

		// Nobody waits for a node that has left gracefully, so its replacement isn't worth another flood.
		if !d.Replaced && !d.leftGracefully() && d.Node.Addr() == ownAddr && v.hasJoined() {
			d.Replaced = true
			v.rebroadcast(d)
		}
		if d.LostValues() && d.met && !d.logged {
			d.logged = true
			v.tombstones.losses = append(v.tombstones.losses, d.frame(id))
		}
	}
}

// unlinkedMembers returns the members that aren't linked with this node: those that a peer reports, and the suspects.
func (v *View) unlinkedMembers() wire.Nodes {
	members := wire.Nodes{}
	for r := range v.reports {
		if v.own[r.id] == "" {
			members[r.id] = max(members[r.id], r.node) // max picks one of a moved node's two names, as in gather
		}
	}
	for id, f := range v.former {
		if members[id] == "" && !f.redialUntil.IsZero() {
			members[id] = f.node
		}
	}

	for id, n := range members {
		if v.isDisplaced(id, n) {
			delete(members, id)
		}
	}
	return members
}

// hasJoined reports whether this node's record shows that it has heard from the members that it can reach.
func (v *View) hasJoined() bool {
	return v.record.State == transport.Ready || v.record.Identity != "" || v.record.Reason == transport.HeldBack
}

// rebroadcast schedules sending a tombstone to every peer. It skips members that never announced a state, because the
// peers would learn nothing.
func (v *View) rebroadcast(d *tombstone) {
	if d.Revision > 0 {
		v.tombstones.changes++
		d.change = v.tombstones.changes
		v.ensureScheduled()
	}
}

// sendTombstones sends a peer the tombstones that are new or changed for it, and reports whether the link had room for
// all.
func (v *View) sendTombstones(p *peer) (complete bool) {
	v.reviewTombstones()
	if p.sentTombstones == v.tombstones.changes {
		return true
	}

	var due []wire.Instance
	for id, d := range v.tombstones.byID {
		if d.change > p.sentTombstones && id != p.id {
			due = append(due, id)
		}
	}
	slices.SortFunc(due, func(a, b wire.Instance) int {
		return cmp.Compare(v.tombstones.byID[a].change, v.tombstones.byID[b].change)
	})

	for _, id := range due {
		if v.mustWait(p) {
			return false
		}
		d := v.tombstones.byID[id]
		p.sentTombstones = d.change
		p.link.Control(wire.TypeTombstone, d.frame(id).Encode())
	}
	p.sentTombstones = v.tombstones.changes
	return true
}

// Failed returns the tombstones of the former members that haven't left gracefully, sorted by node. The result must not
// be modified.
func (v *View) Failed() []contract.Tombstone {
	v.reviewTombstones()
	if v.tombstones.failed != nil {
		return v.tombstones.failed
	}

	for _, d := range v.tombstones.byID {
		if !d.member && !d.leftGracefully() {
			v.tombstones.failed = append(v.tombstones.failed, d.Tombstone)
		}
	}
	slices.SortFunc(v.tombstones.failed, func(a, b contract.Tombstone) int {
		return cmp.Or(cmp.Compare(a.Node, b.Node), cmp.Compare(a.Instance, b.Instance))
	})
	return v.tombstones.failed
}

// FailedWithWork returns the tombstones of the former members that had singletons or keyed values, or have lost values.
// They are for cluster doctor.
func (v *View) FailedWithWork() (all []wire.Tombstone) {
	for id, d := range v.tombstones.byID {
		if !d.member && (d.HasWork() || d.LostValues()) {
			all = append(all, d.frame(id))
		}
	}
	return all
}

// Losses returns the tombstones of the members that have left since the previous call, without handing over all of
// their keyed values.
func (v *View) Losses() (all []wire.Tombstone) {
	all, v.tombstones.losses = v.tombstones.losses, nil
	return all
}
