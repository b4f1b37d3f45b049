package view

import (
	"encoding/binary"

	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// A sync is a round trip to every peer. Each side flushes its pending updates before it sends the
// sync or synced frame. So if two nodes claim a key and are linked, or have a peer in common, the
// later one learns of the earlier.

// syncs are this node's syncs. They share numbered rounds: an answer counts for earlier ones, too.
type syncs struct {
	waiting int    // syncs that haven't ended
	latest  uint64 // the round to ask for
	valid   uint64 // the first round since this node's links last changed
}

// BeginSync starts a sync and returns its round. The caller must call EndSync.
func (v *View) BeginSync() (round uint64) {
	v.syncs.waiting++
	v.syncs.latest++
	v.Hurry()
	return v.syncs.latest
}

// EndSync ends a sync, whether it is complete or not.
func (v *View) EndSync() { v.syncs.waiting-- }

// Synced reports whether every peer has answered a round.
func (v *View) Synced(round uint64) bool {
	for _, p := range v.peers {
		if p.answered < max(round, v.syncs.valid) {
			return false
		}
	}
	return true
}

// restartSyncs asks again after this node's links have changed. Peers don't relay the records of
// nodes that this one is linked with, so the earlier answers lack the record of a peer that it has
// just lost.
func (v *View) restartSyncs() {
	if v.syncs.waiting > 0 {
		v.syncs.latest++
		v.syncs.valid = v.syncs.latest
		v.Hurry()
	}
}

// TakeSync handles the payload of a peer's sync frame, and answers it.
func (v *View) TakeSync(from wire.Instance, payload []byte, send Sender) {
	p := v.peers[from]
	p.owed = binary.BigEndian.Uint64(payload)
	v.update(p, send)
}

// TakeSynced handles the payload of a peer's synced frame.
func (v *View) TakeSynced(from wire.Instance, payload []byte) {
	v.peers[from].answered = binary.BigEndian.Uint64(payload)
}

// mustAsk reports whether a sync waits for a round that the peer hasn't been asked for.
func (v *View) mustAsk(p *peer) bool { return v.syncs.waiting > 0 && p.asked < v.syncs.latest }

// sendSyncs sends the sync and synced frames that are due. All other frames must have been sent.
func (v *View) sendSyncs(p *peer, send Sender) {
	if v.mustAsk(p) {
		p.asked = v.syncs.latest
		send(p.id, wire.TypeSync, binary.BigEndian.AppendUint64(nil, p.asked))
	}
	if p.owed != 0 {
		send(p.id, wire.TypeSynced, binary.BigEndian.AppendUint64(nil, p.owed))
		p.owed = 0
	}
}
