package protocol

import (
	"cmp"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/linkapi"
)

// This file does what leave.go and pass.go of package keyed do, in a walk with backups.

type leavingNode struct {
	stopAt, deadline time.Time // the node drains, lingers until stopAt, and has until the deadline to finish
	orphanedAt       time.Time
	passedTo         string // the keeper of its mirror of itself

	isPassing, isClosed, hasPassed bool
}

func (w *walk) beginStop(n *walker) {
	if n.crashed || n.isStopping || !w.hasOtherThan(n) {
		return
	}
	n.isStopping, n.revision, n.isOutdated, w.calmSince = true, n.revision+1, true, w.now
	n.stopAt = w.now.Add(w.upTo([]time.Duration{tick, 3 * walkNotice}[w.rand.IntN(2)]))
	n.deadline = n.stopAt.Add([]time.Duration{time.Second, 2 * walkNotice, 2 * walkNotice}[w.rand.IntN(3)])
	w.note(n.self.Instance, "drains")
}

// leave takes a stopping node's next step.
func (w *walk) leave(n *walker) {
	w.calmSince = w.now
	if n.isPassing || n.isClosed {
		return
	}
	isEmpty := n.Len() == 0 && len(n.claims) == 0 && len(n.adopting) == 0 && n.ReceiptForAll().IsConfirmed()
	if isEmpty && n.holds {
		n.holds, n.revision = false, n.revision+1
		w.note(n.self.Instance, "is empty")
	}

	hasPassedOwn := slices.Contains(n.StayingKeepers(), n.passedTo)
	isDone := (isEmpty || hasPassedOwn) && !n.IsNeededAsBuddy(w.now, n.inMajority)
	switch {
	case isDone && w.now.After(n.stopAt) || w.now.After(n.deadline):
		n.isClosed = true
		w.passLastMirrors(n, mirrorsToPass(n), hasPassedOwn)
	case isDone: // the node may be killed now, so it makes copies of the mirrors that it has been passed
		for _, r := range mirrorsToPass(n) {
			if r.WasPassed() && r.PassedTo == "" && !n.isPassing {
				w.pass(n, r, func(to string) { r.PassedTo = to })
			}
		}
	case n.Len() == 0 || hasPassedOwn:
	case w.isCutOffFromBuddy(n):
		orphanedAt := n.orphanedAt
		w.pass(n, n.MirrorOfSelf(), func(to string) {
			if n.orphanedAt.Equal(orphanedAt) {
				n.passedTo = to
			}
		})
	default:
		w.handOff(n)
	}
}

func mirrorsToPass(n *walker) []*Mirror {
	return slices.SortedFunc(slices.Values(n.MirrorsToPass()), func(a, b *Mirror) int { return cmp.Compare(a.Instance, b.Instance) })
}

func (w *walk) isCutOffFromBuddy(n *walker) bool {
	hasLasted := n.IsOrphaned() && !n.orphanedAt.IsZero() && w.now.Sub(n.orphanedAt) >= 3*time.Second
	return hasLasted && len(n.StayingKeepers()) > 0 && (!n.inMajority || !n.MayOutvoteWitnesses(w.now))
}

// handOff lets a member try to take a node's values.
func (w *walk) handOff(n *walker) {
	to := w.anyNode()
	if to == n || to.isStopping || w.apart(n.index, to.index) || !n.views[to.index].isMember || !w.announce(to) {
		return
	}
	var keys []string
	for _, key := range sortedKeys(n.entries) {
		if e := to.entries[key]; !to.IsClaimed(key) && (e == nil || e.Value == nil || to.NeedsRevalidation(key, e)) {
			makeCopy(to.Directory, key)
			keys = append(keys, key)
		}
	}
	w.fetch(to, keys, n.self.Instance, func(key string) {
		if value := copyOf(to.Directory, key); value != "" {
			to.Finish(key, value)
		}
	})
}

// pass sends a mirror to a member that stays. done gets that member, or "" after a failure.
func (w *walk) pass(n *walker, r *Mirror, done func(to string)) {
	keepers := slices.Sorted(slices.Values(n.StayingKeepers()))
	if len(keepers) == 0 || slices.Contains(keepers, r.PassedTo) {
		done([]string{"", r.PassedTo}[bit(len(keepers) > 0)])
		return
	}

	to, size := keepers[w.rand.IntN(len(keepers))], []int{3, minBatch}[w.rand.IntN(2)]
	batches := slices.Collect(n.Pass(r, to, &size, 0))
	var next func(Message, error)
	next = func(_ Message, err error) {
		switch n.isPassing = err == nil && len(batches) > 0; {
		case n.crashed:
		case err != nil:
			done("")
		case len(batches) == 0:
			w.note(n.self.Instance, "passes the mirror of", r.Instance, "to", to)
			done(to)
		default:
			q := batches[0]
			batches = batches[1:]
			w.ask(q, next)
		}
	}
	next(Message{}, nil)
}

// passLastMirrors passes on the given mirrors, and then ends the node.
func (w *walk) passLastMirrors(n *walker, mirrors []*Mirror, hasPassedOwn bool) {
	if len(mirrors) > 0 {
		w.pass(n, mirrors[0], func(to string) {
			if to != "" {
				n.EndPass(mirrors[0])
				n.hasPassed = true
			} else if mirrors[0].Len() > 0 {
				w.warn(n, "leaves with the only backup of "+mirrors[0].Instance)
			}
			w.passLastMirrors(n, mirrors[1:], hasPassedOwn)
		})
		return
	}

	buddy := n.BackupStatus().Buddy
	if n.Len() > 0 && !hasPassedOwn && (buddy == nil || linkapi.IsLeaving(buddy.State, buddy.Reason)) {
		w.warn(n, "loses its values")
	}
	n.record = record{revision: n.revision + 1, isStopping: true, discarded: uint64(n.Len())}
	n.Clear()
	n.EndBackups()
	n.hasStopped = true
	w.remove(n, linkapi.EndReset)
	w.note(n.self.Instance, "has stopped")
}
