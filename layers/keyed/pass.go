package keyed

import (
	"context"
	"errors"

	"github.com/libcluster-go/cluster/layers/keyed/internal/protocol"
)

// This file passes mirrors from a leaving node to one that stays; see passing.go in package protocol.

// passBytes is the size of a batch. It's small enough to cross a narrow connection within returnTimeout.
const passBytes = 64 << 10

// A member may have the list that a mirror's new keeper made before it had the mirror, and would start those keys from
// zero. If the leaving node still owes its own list when it goes, that member requests all lists again.
const errPassed = protocol.TemporaryError("the node has passed on the backup of a failed member, and is about to leave")

// isCutOffFromBuddy reports whether this node is outside the majority and without its buddy, but has a member that can
// keep a mirror. It can't confirm a move then, so it leaves its values in a mirror instead of handing them over.
func (m *Map[V]) isCutOffFromBuddy() bool {
	d := m.directory
	return d.HasBackups() && m.known.inMinority && d.IsOrphaned() && len(d.StayingKeepers()) > 0
}

// passMirrors ends this node's part in the backups, and passes on the mirrors that may still be needed. It reports
// whether another member now has a mirror of this node's own values.
// May release m.mu.
func (m *Map[V]) passMirrors(ctx context.Context) (hasPassedOwn bool) {
	m.backups.isClosed = true
	if m.directory.Len() > 0 && m.isCutOffFromBuddy() {
		hasPassedOwn = m.passMirror(ctx, m.directory.MirrorOfSelf())
	}

	stranded := 0
	for _, r := range m.directory.MirrorsOfFailed() {
		if !m.passMirror(ctx, r) {
			stranded += r.Len()
		}
	}
	if stranded > 0 {
		m.log.Warn("this node is leaving with the only backup of a failed node's state", "map", m.name, "values", stranded,
			"hint", "check whether the failed node can still return")
	}
	return hasPassedOwn
}

// passMirror tries the members in turn, and reports whether one has taken the mirror.
// May release m.mu.
func (m *Map[V]) passMirror(ctx context.Context, r *protocol.Mirror) bool {
	for _, to := range m.directory.StayingKeepers() {
		err := errTooLarge
		for size := passBytes; errors.Is(err, errTooLarge) && size >= minPiece; size /= 4 {
			err = m.sendMirror(ctx, r, to, size)
		}
		if err == nil {
			m.directory.EndPass(r)
			m.backups.hasPassed = true
			return true
		}
	}
	return false
}

// sendMirror makes one attempt to pass a mirror to a member.
// May release m.mu.
func (m *Map[V]) sendMirror(ctx context.Context, r *protocol.Mirror, to string, size int) error {
	for q := range m.directory.Pass(r, to, size, m.now()) {
		limited, cancel := context.WithTimeout(ctx, returnTimeout)
		_, err := m.send(limited, q)
		if cancel(); err != nil {
			return err
		}
	}
	return nil
}

// handlePass answers a leaving member that passes a mirror to this node.
func (m *Map[V]) handlePass(q protocol.Message) error {
	err := m.directory.AnswerPass(q, m.now())
	if err == nil && q.Backup.Complete {
		m.recomputeMembers()
	}
	return err
}
