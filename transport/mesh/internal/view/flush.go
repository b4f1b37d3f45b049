package view

import (
	"encoding/binary"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// hurryTime is how long an urgent change waits, so that a burst of them shares one frame.
const hurryTime = time.Millisecond

// A Sender queues a frame for a peer. It must not wait.
type Sender func(to wire.Instance, t wire.Type, payload []byte)

// Scheduled reports whether a change waits for the next Flush.
func (v *View) Scheduled() bool { return !v.flushBy.IsZero() }

// Schedule sets the timer after a change. It reports false if a Flush is overdue already.
func (v *View) Schedule() bool {
	if !v.Scheduled() {
		v.flushBy = time.Now().Add(MaxDelay)
	}

	left := time.Until(v.flushBy)
	if left > 0 {
		v.Timer.Reset(min(QuietTime, left))
	}
	return left > 0
}

// Hurry sets the timer after a change that can't wait until the links are quiet.
func (v *View) Hurry() {
	soon := time.Now().Add(hurryTime)
	if !v.Scheduled() || soon.Before(v.flushBy) {
		v.flushBy = soon
		v.Timer.Reset(hurryTime)
	}
}

// Flush sends the frames that are due.
func (v *View) Flush(send Sender) {
	v.flushBy = time.Time{}
	v.forgetRecords()
	for _, p := range v.peers {
		v.update(p, send)
	}
}

// update sends one peer the frames that are due.
func (v *View) update(p *peer, send Sender) {
	syncing := v.mustAsk(p) || p.owed != 0

	v.sendRecord(p, send)
	v.sendDigest(p, send)
	v.sendList(p, syncing, send)

	// The peer's own list says which records it lacks. Relaying waits for that list, unless the
	// peer has asked for a sync.
	mustRelay := p.sentList && (p.current || p.owed != 0)
	if mustRelay {
		complete := v.relay(p, send)
		if !complete {
			return
		}
	}
	v.sendSyncs(p, send)
}

// sendDigest sends this node's digest, unless the peer has it.
func (v *View) sendDigest(p *peer, send Sender) {
	if p.sentDigest != v.digest {
		p.sentDigest, p.sentList = v.digest, false
		send(p.id, wire.TypeDigest, binary.BigEndian.AppendUint32(v.digest[:], uint32(len(v.peers))))
	}
}

// sendList sends this node's list if the digests have differed for long enough.
func (v *View) sendList(p *peer, urgent bool, send Sender) {
	newcomer := 2*p.links <= len(v.peers)
	lasting := time.Since(p.changed) >= ListTime*time.Duration(len(v.peers))

	switch {
	case !v.exchange || p.links == 0 || p.digest == v.digest:
		p.sentList, p.relayed = false, nil // a peer that agrees discards the list that it got from this node
	case p.sentList:
	case urgent || newcomer || lasting:
		if v.encoded == nil {
			v.encoded = v.own.Encode()
		}
		p.sentList, p.relayed = true, map[wire.Instance]*wire.Record{}
		send(p.id, wire.TypePeers, v.encoded)
	case !v.Scheduled():
		v.Timer.Reset(QuietTime)
	}
}
