package keyed

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/layers/keyed/internal/protocol"
	"github.com/libcluster-go/cluster/transport"
)

// This file passes mirrors from a leaving node to one that stays; see passing.go in package protocol.

// The first batch is small enough for a narrow connection. The next ones grow for as long as they take less than
// quickPass, because a stop has time for only a few hundred round trips between regions.
const (
	firstPass, maxPass = 16 << 10, 1 << 20
	quickPass          = 500 * time.Millisecond
)

// A member may have the list that a mirror's new keeper made before it had the mirror, and would start those keys from
// zero. If the leaving node still owes its own list when it goes, that member requests all lists again.
const errPassed = protocol.TemporaryError("the node has passed on the backup of a failed member, and is about to leave")

const errNoKeeper = protocol.TemporaryError("no member that keeps backups stays")

// isCutOffFromBuddy reports whether this node is stopping and unlikely to get a buddy soon, but has a member that can
// keep a mirror. It can't confirm a move then, so it leaves its values in a mirror instead of handing them off.
//
// A removed node keeps them. If it were listed again, its new, empty mirror would outdate the one that it has passed.
func (m *Map[V]) isCutOffFromBuddy() bool {
	d := m.directory
	isStopping := d.Self().State == transport.Stopping
	if !d.HasBackups() || !isStopping || !d.IsOrphaned() || len(d.StayingKeepers()) == 0 {
		return false
	}

	// A passed mirror may wait for minutes, so first see whether a reset heals, or the lease or the majority decides.
	hasLasted := m.backups.orphanedAt != 0 && m.now()-m.backups.orphanedAt >= returnTimeout
	return hasLasted && (m.known.inMinority || !d.MayOutvoteWitnesses(time.Now()))
}

// leavesValuesToBuddy reports whether this node is stopping on a side where no value can move until it has the majority
// again. A handoff would use up the time that the node needs for passing on its mirrors.
func (m *Map[V]) leavesValuesToBuddy() bool {
	isStopping := m.directory.Self().State == transport.Stopping
	return isStopping && m.known.inMinority && m.hasStayingBuddy() && m.directory.IsListWithheld()
}

// passOwnMirror gives a member a mirror of this node's values, unless one has it.
// May release m.mu.
func (m *Map[V]) passOwnMirror(ctx context.Context) error {
	if m.hasPassedOwnMirror() {
		return nil
	}

	orphanedAt := m.backups.orphanedAt
	to, err := m.passMirror(ctx, m.directory.MirrorOfSelf())
	if err != nil {
		return m.notHandedOver(err)
	}
	if m.backups.orphanedAt == orphanedAt && m.directory.IsOrphaned() {
		m.backups.passedTo = to
		return nil
	}
	return m.awaitHandoff(ctx) // this node has found a buddy meanwhile, so the values can move after all
}

// copyPassedMirrors gives a member a copy of each mirror that was passed to this stopping node, because the node may be
// killed once Drain has returned.
// May release m.mu.
func (m *Map[V]) copyPassedMirrors(ctx context.Context) error {
	for _, r := range m.directory.MirrorsToPass() {
		if !r.WasPassed() || m.directory.Self().State != transport.Stopping {
			continue
		}
		if _, err := m.passMirror(ctx, r); err != nil && !errors.Is(err, errNoKeeper) {
			return m.notHandedOver(err)
		}
	}
	return nil
}

func (m *Map[V]) hasPassedOwnMirror() bool {
	return m.backups.passedTo != "" && slices.Contains(m.directory.StayingKeepers(), m.backups.passedTo)
}

// passLastMirrors ends this node's part in the backups, and passes on the mirrors that may still be needed. It
// reports false if that was part of a removal, and was canceled.
// May release m.mu.
func (m *Map[V]) passLastMirrors(ctx context.Context) (hasEnded bool) {
	m.backups.isClosed = true
	stranded := 0
	for _, r := range m.directory.MirrorsToPass() {
		if _, err := m.passMirror(ctx, r); err == nil {
			m.directory.EndPass(r)
			m.backups.hasPassed = true
		} else {
			stranded += r.Len()
		}
	}

	if errors.Is(ctx.Err(), context.Canceled) {
		m.backups.isClosed = false
		return false
	}
	if stranded > 0 {
		m.log.Warn("this node is leaving with the only backup of a failed node's state", "map", m.name, "values", stranded,
			"hint", "check whether the failed node can still return")
	}
	return true
}

// passMirror gives a mirror to any member that stays, unless one has it, and returns that member's instance.
// May release m.mu.
func (m *Map[V]) passMirror(ctx context.Context, r *protocol.Mirror) (to string, err error) {
	// A member collects one mirror from each sender, and would mix up the batches of two passes.
	for m.backups.isPassing {
		if m.sleep(ctx, watchInterval, nil); ctx.Err() != nil {
			return "", causeOf(ctx)
		}
	}
	m.backups.isPassing = true
	defer func() { m.backups.isPassing = false }()
	if slices.Contains(m.directory.StayingKeepers(), r.PassedTo) {
		return r.PassedTo, nil
	}
	if r.Instance == m.directory.Self().Instance && m.hasPassedOwnMirror() {
		return m.backups.passedTo, nil
	}

	r.PassedTo, err = m.sendMirrorWithRetries(ctx, r)
	return r.PassedTo, err
}

// sendMirrorWithRetries returns the member that has taken a mirror. After a failure, it keeps trying for as long as a
// connection takes to return from a reset.
// May release m.mu.
func (m *Map[V]) sendMirrorWithRetries(ctx context.Context, r *protocol.Mirror) (to string, err error) {
	var giveUpAt time.Duration
	for attempt, limit := 1, maxPass; ; attempt++ {
		m.updateMembers()
		keepers := m.directory.StayingKeepers()
		if len(keepers) == 0 {
			return "", errNoKeeper
		}

		switch err = m.sendMirror(ctx, r, keepers[0], limit); {
		case err == nil:
			return keepers[0], nil
		case errors.Is(err, errTooLarge) && limit > minPiece:
			limit /= 4
			continue
		case ctx.Err() != nil:
			return "", causeOf(ctx)
		case giveUpAt == 0:
			giveUpAt = m.now() + returnTimeout
		case m.now() >= giveUpAt:
			return "", err
		}
		m.sleep(ctx, async.Backoff(attempt, firstBackoff, maxBackoff), nil)
	}
}

// sendMirror makes one attempt to pass a mirror to a member, in batches of at most limit bytes.
// May release m.mu.
func (m *Map[V]) sendMirror(ctx context.Context, r *protocol.Mirror, to string, limit int) error {
	size := min(firstPass, limit)
	for q := range m.directory.Pass(r, to, &size, m.now()) {
		began := m.now()
		limited, cancel := context.WithTimeout(ctx, m.buddyTimeout())
		_, err := m.send(limited, q)
		if cancel(); err != nil {
			return err
		}
		if m.now()-began < quickPass {
			size = min(4*size, limit)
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
