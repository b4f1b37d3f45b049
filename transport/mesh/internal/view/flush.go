package view

import (
	"encoding/binary"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// hurryTime is how long an urgent change waits, so that a burst of them shares one frame.
const hurryTime = time.Millisecond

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
func (v *View) Flush() {
	v.flushBy = time.Time{}
	for _, p := range v.peers {
		v.update(p)
	}
}

// update sends one peer the frames that are due. They describe a state, not its history. So if the
// link is congested, they can wait, and the peer later gets only the latest.
func (v *View) update(p *peer) {
	if v.mustWait(p) {
		return
	}

	v.sendRecord(p)
	v.sendListed(p)
	v.sendDigest(p)
	v.sendList(p)
	if complete := v.sendRelays(p); complete {
		v.sendSyncs(p)
	}
}

// mustWait reports whether a peer's link is congested, and then sets the timer to try again.
func (v *View) mustWait(p *peer) bool {
	congested := p.link.Congested()
	if congested && !v.Scheduled() {
		v.Schedule()
	}
	return congested
}

func (v *View) sendRecord(p *peer) {
	if v.record.Revision <= p.sentRevision {
		return
	}

	if v.encodedRecord == nil {
		v.encodedRecord = v.record.Encode()
	}
	p.sentRevision = v.record.Revision
	p.link.Control(wire.TypeRecord, v.encodedRecord)
}

func (v *View) sendListed(p *peer) {
	if p.sentUnlisted == v.unlisted[p.id] {
		return
	}

	p.sentUnlisted = !p.sentUnlisted
	listed := byte(1)
	if p.sentUnlisted {
		listed = 0
	}
	p.link.Control(wire.TypeListed, []byte{listed})
}

func (v *View) sendDigest(p *peer) {
	if p.sentDigest != v.digest {
		p.sentDigest, p.sentList = v.digest, false
		p.link.Control(wire.TypeDigest, binary.BigEndian.AppendUint32(v.digest[:], uint32(len(v.peers))))
	}
}

// sendList sends this node's list if the digests have differed for long enough. It also precedes
// the answer to a sync, because the asker's links may have changed since its last digest.
func (v *View) sendList(p *peer) {
	differs := p.links > 0 && p.digest != v.digest
	newcomer := 2*p.links <= len(v.peers)
	lasting := time.Since(p.changed) >= ListTime*time.Duration(len(v.peers))

	switch {
	case !v.options.Exchange || p.sentList:
	case p.question != nil || differs && (newcomer || lasting || v.mustAsk(p)):
		if v.encodedList == nil {
			v.encodedList = v.own.Encode()
		}
		p.sentList = true
		p.link.Control(wire.TypePeers, v.encodedList)
	case differs && !v.Scheduled():
		v.Timer.Reset(QuietTime)
	}
}

// sendRelays sends the records of this node's peers that p lacks, according to its sync or else its
// list. It reports whether it has sent all of them.
func (v *View) sendRelays(p *peer) (complete bool) {
	differs := p.current && p.digest != v.digest
	if !p.sentList || !differs && p.question == nil {
		return true
	}

	for id, other := range v.peers {
		revision := other.record.Revision
		missing := differs && !p.lists(id)
		outdated := p.question != nil && p.question.Known[id] < revision
		if other == p || revision <= p.sentRelays[id] || !missing && !outdated {
			continue
		}
		if v.mustWait(p) {
			return false
		}

		if p.sentRelays == nil {
			p.sentRelays = map[wire.Instance]uint64{}
		}
		p.sentRelays[id] = revision
		p.link.Control(wire.TypeRelay, wire.Relay{Instance: id, Record: other.record}.Encode())
	}
	return true
}
