package view

import (
	"errors"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/tcpmesh/wire"
	"github.com/libcluster-go/cluster/transport"
)

// The memory for the records that one peer relays is limited to RelayBase, plus RelayPerPeer for each of
// Config.MaxPeers.
const (
	RelayBase    = 4 << 20
	RelayPerPeer = 8 << 10
)

// ErrRelayIgnored means that a peer has passed on more records of other nodes than this node has room for. The link is
// still good.
var ErrRelayIgnored = errors.New("mesh: no room for a relayed record")

// SetRecord replaces the state that this node announces about itself, and schedules sending it. The caller may call
// Hurry.
func (v *View) SetRecord(r *wire.Record) {
	v.record, v.encodedRecord = r, nil
	v.markDirty()
	v.endPause()
}

// SetUnlisted sets which peers this node's discovery sources don't list. Each is told, because a node that nobody lists
// may leave.
func (v *View) SetUnlisted(instances []string) {
	v.unlisted = map[wire.Instance]bool{}
	for _, s := range instances {
		if id, ok := wire.ParseInstance(s); ok {
			v.unlisted[id] = true
		}
	}

	for id, p := range v.peers {
		if p.sentUnlisted != v.unlisted[id] {
			v.ensureScheduled()
		}
	}
}

func (v *View) handleListed(p *peer, payload []byte) {
	if omits := payload[0] == 0; omits != p.omitsUs {
		p.omitsUs = omits
		v.markDirty()
	}
}

func (v *View) handleRecord(p *peer, payload []byte) error {
	record, err := wire.DecodeRecord(payload)
	if err != nil || record.Revision <= p.latest.Revision {
		return err
	}

	p.latest = record
	if record.Revision >= p.record.Revision {
		v.setPeerRecord(p)
	}
	return nil
}

// trustCurrentLink discards what was known of a peer's state, in favour of what it has sent on its current link. It is
// called once the peer has first reported its links. An earlier link proves nothing, because any member may have used
// that instance for it.
func (v *View) trustCurrentLink(p *peer) {
	if v.bestRecord(p.id) != p.latest {
		v.setPeerRecord(p)
	}
}

// setPeerRecord adopts the latest state that a peer has announced on its current link as that member's state.
func (v *View) setPeerRecord(p *peer) {
	if p.latest != p.record && p.latest.Revision <= p.record.Revision {
		for _, other := range v.peers {
			delete(other.sentRelays, p.id) // the revision doesn't show that they need another relay
		}
	}

	p.record, v.encodedSync = p.latest, nil
	v.dropOldRelays(p)
	v.markDirty()

	// A peer that disagrees may not be linked with that member.
	if v.differ > 0 {
		v.ensureScheduled()
	}
}

func (v *View) handleRelay(p *peer, payload []byte) error {
	relay, err := wire.DecodeRelay(payload)
	if err != nil {
		return err
	}

	id, record := relay.Instance, relay.Record
	if id == v.self || !p.linkedWith(id) {
		return nil
	}
	if own := v.directRecord(id); own != nil && own.Revision >= record.Revision {
		if p.relays[id] != nil { // a sender's new relay always ends its old one
			v.setRelay(p, id, nil)
		}
		return nil
	}

	size := p.relaySize + record.Size()
	if old := p.relays[id]; old != nil {
		size -= old.Size()
	}
	if (size-RelayBase)/RelayPerPeer >= v.maxPeers {
		return ErrRelayIgnored
	}
	v.setRelay(p, id, record)
	if n := p.links.get(id); v.isDisplaced(id, n) || v.tombstones.byID[id] != nil {
		v.keepTombstone(id, n, record)
	}
	return nil
}

// setRelay stores the state of another member that p has passed on. Nil deletes it.
func (v *View) setRelay(p *peer, id wire.Instance, record *wire.Record) {
	before, old := v.bestRecord(id), p.relays[id]
	if old != nil {
		p.relaySize -= old.Size()
		delete(p.relays, id)
	}

	if record != nil {
		if p.relays == nil {
			p.relays = map[wire.Instance]*wire.Record{}
		}
		p.relays[id] = record
		p.relaySize += record.Size()
	}

	// Several peers relay the same revision, and only the first one changes anything.
	if after := v.bestRecord(id); after.Revision != before.Revision || after != before && before == old {
		v.markDirty()
	}
}

// dropOldRelays frees the copies of a peer's state that others have passed on, unless they are newer than the peer's
// own.
func (v *View) dropOldRelays(about *peer) {
	for _, p := range v.peers {
		if r := p.relays[about.id]; r != nil && r.Revision <= about.record.Revision {
			p.relaySize -= r.Size()
			delete(p.relays, about.id)
		}
	}
}

// directRecord returns the latest state that a member has announced to this node directly, not through others, or nil.
func (v *View) directRecord(id wire.Instance) *wire.Record {
	if p := v.peers[id]; p != nil {
		return p.record
	}
	if f := v.former[id]; f != nil {
		return f.record
	}
	return nil
}

// speaksForItself reports whether to ignore the copies of a member's state that others pass on. The state in a
// handshake may be older than those, so that begins only once the member has reported its links, which follows any
// newer state.
func (v *View) speaksForItself(id wire.Instance) bool {
	p := v.peers[id]
	return p != nil && p.introduced
}

// bestRecord returns another member's record: what it has sent itself or, if it isn't fully linked, a newer
// copy that a peer has passed on.
func (v *View) bestRecord(id wire.Instance) *wire.Record {
	best := v.directRecord(id)
	if best == nil { // a link set has named the node, and its record is on the way
		best = &wire.Record{State: transport.NotReady}
	}
	if v.speaksForItself(id) {
		return best
	}

	for _, p := range v.peers {
		if r := p.relays[id]; r != nil && r.Revision > best.Revision {
			best = r
		}
	}
	return best
}

// Records returns the members. The result must not be modified.
func (v *View) Records() []contract.Record {
	if v.members != nil {
		return v.members
	}

	members := v.gather()
	for _, p := range v.peers {
		for id, r := range p.relays {
			if m, ok := members[id]; ok && r.Revision > m.record.Revision && !v.speaksForItself(id) {
				m.record = r
				members[id] = m
			}
		}
	}

	v.members = make([]contract.Record, 0, len(members))
	for id, m := range members {
		r := m.record.Describe(id, m.node)
		r.Self, r.Linked, r.Reporters = id == v.self, v.own[id] != "", m.reporters
		if p := v.peers[id]; p != nil {
			r.Pending, r.OmitsSelf = !p.introduced, p.omitsUs
		} else if f := v.former[id]; f != nil {
			r.Suspect = !f.redialUntil.IsZero()
		}
		v.members = append(v.members, r)
	}
	return v.members
}

type member struct {
	node      transport.Node
	record    *wire.Record
	reporters int
}

// gather returns the members, each with the last state that it has announced to this node directly.
func (v *View) gather() map[wire.Instance]member {
	members := make(map[wire.Instance]member, len(v.own))
	unknown := &wire.Record{State: transport.NotReady}
	for r, reporters := range v.reports {
		m := members[r.id] // max picks one of a moved node's two names deterministically
		members[r.id] = member{max(m.node, r.node), unknown, m.reporters + reporters}
	}

	for id, f := range v.former {
		if m, reported := members[id]; reported {
			members[id] = member{m.node, f.record, m.reporters}
		} else if !f.redialUntil.IsZero() {
			members[id] = member{f.node, f.record, 0}
		}
	}
	for id, p := range v.peers {
		members[id] = member{v.own[id], p.record, members[id].reporters}
	}
	members[v.self] = member{v.own[v.self], v.record, members[v.self].reporters}
	return members
}
