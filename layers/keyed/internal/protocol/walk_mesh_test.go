package protocol

import (
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/majority"
	"github.com/libcluster-go/cluster/transport"
)

// This file stands in for the mesh and for package majority in a walk with backups. Each node notices changes on its own,
// and may use all the time that the protocol allows it: DownAfter for a silence, and recountTime for the majority.

const (
	walkDownAfter = 3 * time.Second
	walkNotice    = walkDownAfter + 2*recountTime // see noticeTime
)

// A record is what a node announces about itself.
type record struct {
	revision          int
	isStopping, holds bool
	discarded         uint64
}

func (r record) hasDrained() bool { return r.isStopping && !r.holds && r.discarded == 0 }

// A view is what one node knows about another. It's a tombstone if that is known, but no member.
type view struct {
	record

	isKnown, isMember, hasMet bool
	end                       linkapi.End
	since                     time.Time
	isReplaced, saidGoodbye   bool
	dueAt                     time.Time // when the node notices that isMember is wrong; zero while it's right
}

type meshNode struct {
	record

	index, place int
	views        [maxWalkers]view
	end          linkapi.End // how the connections of a crashed node have ended
	hasStopped   bool        // it has said goodbye to the nodes that it could reach

	votes, inMajority bool
	recountAt         time.Time // when inMajority follows the count; zero while it agrees
	isOutdated        bool      // the directory hasn't been told of a change
	nextUpdate        time.Time
}

func (w *walk) upTo(limit time.Duration) time.Duration {
	return time.Duration(w.rand.Int64N(int64(limit)))
}

func (w *walk) isCut(i, j int) bool { return w.away>>i&1 != w.away>>j&1 }

// followMesh lets a node notice what is due.
func (w *walk) followMesh(n *walker) {
	for j, other := range w.nodes {
		v := &n.views[j]
		switch {
		case other == n:
		case v.isMember == w.apart(n.index, j):
			w.notice(n, other)
		case v.isMember && w.rand.IntN(2) == 0:
			v.dueAt = time.Time{}
			n.isOutdated, v.record = n.isOutdated || v.record != other.record, other.record
			w.gossip(n, other)
		default:
			if v.dueAt = (time.Time{}); v.isKnown && !v.isMember && w.now.Sub(v.since) >= linkapi.TombstoneTTL {
				v.isKnown, n.isOutdated = false, true
			}
		}
	}

	switch {
	case w.winsCount(n) == n.inMajority:
		n.recountAt = time.Time{}
	case n.recountAt.IsZero():
		n.recountAt = w.now.Add(w.upTo(recountTime - 2*tick))
	case !w.now.Before(n.recountAt):
		n.inMajority, n.isOutdated = !n.inMajority, true
		w.note(n.self.Instance, "is in the majority:", strconv.FormatBool(n.inMajority))
	}
}

// notice lets a node gain or lose a member, once that is due.
func (w *walk) notice(n, other *walker) {
	v := &n.views[other.index]
	if v.dueAt.IsZero() {
		v.dueAt = w.now.Add(w.upTo([]time.Duration{tick, 5 * tick}[w.rand.IntN(2)]))
		if v.isMember {
			if v.end, v.saidGoodbye = other.end, other.hasStopped; w.isCut(n.index, other.index) {
				v.end, v.saidGoodbye = w.cutEnd, false
			}
			if v.end == linkapi.EndSilent {
				v.dueAt = w.now.Add(walkDownAfter/2 + w.upTo(walkDownAfter/2-2*tick))
			}
		}
	}

	switch {
	case w.now.Before(v.dueAt):
	case !v.isMember:
		w.meet(n, other)
		w.gossip(n, other)
	default:
		if v.saidGoodbye {
			v.record = other.record
		}
		v.isMember, v.since, v.dueAt, n.isOutdated = false, w.now, time.Time{}, true
		n.revision++ // so that its next tombstone outranks the one that the other node makes now
		w.note(n.self.Instance, "loses", other.self.Instance)
	}
}

func (w *walk) meet(n, other *walker) {
	n.views[other.index] = view{record: other.record, isKnown: true, isMember: true, hasMet: true}
	n.isOutdated = true
	w.note(n.self.Instance, "meets", other.self.Instance)
	if other.views[n.index].isMember {
		delete(w.duels, pairOf(n, other))
	}
}

// gossip merges a peer's tombstones into those of a node.
func (w *walk) gossip(n, peer *walker) {
	for k := range w.nodes {
		ours, theirs := &n.views[k], peer.views[k]
		isTombstone := theirs.isKnown && !theirs.isMember && w.now.Sub(theirs.since) < linkapi.TombstoneTTL
		if !isTombstone || ours.isMember || k == n.index {
			continue
		}

		before := *ours
		if !ours.isKnown || theirs.revision > ours.revision {
			if theirs.hasDrained() { // the node must know who may have the values now
				w.meetMembersOf(n, peer)
			}
			if ours.isMember {
				continue
			}
			ours.record, ours.end, ours.isKnown = theirs.record, theirs.end, true
			if theirs.since.After(ours.since) {
				ours.since = theirs.since
			}
		} else if theirs.revision == ours.revision {
			ours.end = max(ours.end, theirs.end)
		}
		ours.isReplaced = ours.isReplaced || theirs.isReplaced
		n.isOutdated = n.isOutdated || *ours != before
	}
}

func (w *walk) meetMembersOf(n, peer *walker) {
	for k, other := range w.nodes {
		if other != n && peer.views[k].isMember && !n.views[k].isMember {
			w.meet(n, other)
			n.views[k].record = peer.views[k].record
		}
	}
}

// membersOf returns what the mesh tells a node.
func (w *walk) membersOf(n *walker) Members {
	current := Members{DownAfter: walkDownAfter, Ended: map[string]linkapi.LinkEnd{}}
	for j, other := range w.nodes {
		v, m := n.views[j], other.self
		if other == n {
			v = view{record: n.record, isMember: true}
		}

		switch {
		case v.isMember:
			if m.State, m.Self = transport.Ready, other == n; v.isStopping {
				m.State = transport.Stopping
			}
			current.All = append(current.All, m)
		case v.isKnown && !v.hasDrained():
			t := linkapi.Tombstone{Node: m.Node, Instance: m.Instance, Values: holding(v.holds)}
			t.Since, t.End, t.Leaving, t.Replaced, t.Discarded = v.since, v.end, v.isStopping, v.isReplaced, v.discarded
			current.Failed = append(current.Failed, t)
		}
		if v.saidGoodbye {
			current.Ended[m.Node.Addr()] = linkapi.LinkEnd{OnPurpose: true}
		} else if v.end == linkapi.EndReset {
			current.Ended[m.Node.Addr()] = linkapi.LinkEnd{Reason: "lost"}
		}
	}
	return current
}

// announce tells a node's members that it may have values. It reports false until all of them have answered.
func (w *walk) announce(n *walker) bool {
	if n.holds {
		return true
	}
	var answered []string
	for j, other := range w.nodes {
		if n.views[j].isMember {
			if w.apart(n.index, j) || !other.views[n.index].isMember {
				return false
			}
			answered = append(answered, other.self.Instance)
		}
	}

	n.holds, n.revision = true, n.revision+1
	for _, instance := range answered {
		other := w.nodes[index(instance)]
		other.views[n.index].record, other.isOutdated = n.record, true
	}
	n.inMajority = n.inMajority && w.winsCount(n)
	n.ConfirmAnnouncement(answered)
	return true
}

// winsCount reports whether the voters that a node sees outnumber the silent ones. Both sides of a reset win.
func (w *walk) winsCount(n *walker) bool {
	var present, missing []*walker
	for j, other := range w.nodes {
		switch v := &n.views[j]; {
		case !other.votes || v.isStopping || other == n && n.isStopping:
		case other == n || v.isMember:
			present = append(present, other)
		case v.end != linkapi.EndReset && !v.isReplaced:
			missing = append(missing, other)
		}
	}

	switch {
	case len(missing) == 0 || len(present) != len(missing):
		return len(present) >= len(missing)
	case w.hasLease && len(missing) == 1 && present[0].views[missing[0].index].hasMet:
		return w.duel(present[0], missing[0]) == majority.DuelWon
	}
	return present[0].index < missing[0].index
}

// changeVoters lets a majority that's whole give new nodes a vote, and forget the dead ones after a while. Without a
// majority, that takes until the time of the dead ones is up.
func (w *walk) changeVoters() {
	hasMajority := slices.ContainsFunc(w.running, func(i int) bool { return w.nodes[i].inMajority })
	calm := w.now.Sub(w.faultAt)
	if w.away != 0 || !hasMajority && calm <= w.delay.Silence {
		return
	}
	for _, n := range w.nodes {
		isUnseenBy := func(i int) bool { return i != n.index && !w.nodes[i].views[n.index].isMember }
		if n.crashed {
			n.votes = n.votes && calm <= walkNotice
		} else if !n.votes {
			n.votes = !slices.ContainsFunc(w.running, isUnseenBy)
		}
	}
}

func pairOf(a, b *walker) uint { return 1<<a.index | 1<<b.index }

// duel stands in for the lease. The first of two nodes that reaches its store wins, until the two have met again, or the
// winner has been dead for a long time.
func (w *walk) duel(n, rival *walker) majority.Duel {
	v, winner := n.views[rival.index], w.duels[pairOf(n, rival)]
	switch {
	case !w.hasLease || !v.hasMet || v.isReplaced || !v.isKnown && winner == n:
		return majority.NoDuel
	case v.isMember:
		return majority.DuelOpen
	}

	isOpen := winner == nil || winner.crashed && w.now.Sub(w.faultAt) > w.delay.Silence
	if isOpen && w.now.After(w.storeReturnsAt) && w.rand.IntN(4) == 0 {
		w.duels[pairOf(n, rival)], winner, n.isOutdated = n, n, true
		w.note(n.self.Instance, "wins the lease")
	}
	if winner == n {
		return majority.DuelWon
	}
	return majority.DuelOpen
}

// addNode starts a node in a place. It has no members yet.
func (w *walk) addNode(place int) *walker {
	i := len(w.nodes)
	n := &walker{Directory: NewDirectory(false, w.delay), listing: map[*RemoteMember]bool{}}
	n.index, n.place, n.rank, n.isOutdated = i, place, strconv.Itoa(w.rand.Int()), true
	n.self = transport.Member{Node: transport.Node(fmt.Sprintf("10.0.0.%d:1", i)), Instance: strconv.Itoa(i), Linked: true}
	n.self.Identity = n.self.Instance
	n.sending, n.adopting, n.telling = map[*Stream]*walkSender{}, map[*Mirror]bool{}, map[*RemoteMember]bool{}

	n.EnableBackups(0, maxBatch, func(instance string) majority.Duel { return w.duel(n, w.nodes[index(instance)]) })
	if w.places > 0 {
		n.SetPlaces(strconv.Itoa(place), "")
	}
	w.nodes, w.running = append(w.nodes, n), append(w.running, i)
	return n
}

// join starts a node on either side of the partition. It may take the address of a dead predecessor, which can be nil.
func (w *walk) join(predecessor *walker) {
	if len(w.nodes) == maxWalkers {
		return
	}
	peer, n := w.anyNode(), w.addNode(w.rand.IntN(max(w.places, 1)))
	w.away = w.away&^(1<<n.index) | (w.away>>peer.index&1)<<n.index
	w.note(n.self.Instance, "starts beside", peer.self.Instance)

	w.meet(n, peer)
	w.meetMembersOf(n, peer)
	w.gossip(n, peer)
	if predecessor != nil && !n.views[predecessor.index].isMember {
		n.views[predecessor.index].isReplaced = true
		w.note("it replaces", predecessor.self.Instance)
	}
	n.inMajority, w.calmSince = peer.inMajority && w.winsCount(n), w.now
	w.refresh(n)
}

func (w *walk) anyNode() *walker { return w.nodes[w.running[w.rand.IntN(len(w.running))]] }

// A fault is something that happens to a node, or to all nodes in its place.
type fault string

const (
	silence  fault = "silence"
	reset    fault = "reset"
	crash    fault = "crash"
	powerOff fault = "power off"
	stop     fault = "stop"
	deploy   fault = "deploy" // a node starts, and then another stops
)

func (w *walk) cause(f fault, n *walker) {
	victims := []*walker{n}
	for _, i := range w.running {
		sharesFate := w.places > 0 && w.nodes[i].place == n.place || f == silence && w.rand.IntN(4) == 0
		if i != n.index && sharesFate && w.rand.IntN(8) > 0 {
			victims = append(victims, w.nodes[i])
		}
	}
	if w.hasLease && w.rand.IntN(4) == 0 {
		w.storeReturnsAt = w.now.Add(w.outageTime())
	}

	switch f {
	case silence:
		w.cut(linkapi.EndSilent, victims)
	case reset:
		w.cut(linkapi.EndReset, victims)
	case crash:
		w.kill(linkapi.EndReset, victims...)
	case powerOff:
		w.kill(linkapi.EndSilent, victims...)
	case stop:
		w.beginStop(n)
		w.after(w.upTo(10*time.Second), func() { w.join(nil) })
	case deploy:
		w.join(nil)
		w.after(w.upTo(3*time.Second), func() { w.beginStop(n) })
	}
}

// outageTime returns how long a cut lasts, or a dead node has no replacement.
func (w *walk) outageTime() time.Duration {
	if w.deploysLater {
		return linkapi.TombstoneTTL + 3*walkNotice
	}
	if w.expires && w.rand.IntN(2) == 0 {
		return w.delay.Silence + w.upTo(3*walkNotice)
	}
	return w.upTo(3 * walkNotice)
}

func (w *walk) cut(end linkapi.End, victims []*walker) {
	w.away, w.cutEnd, w.faultAt, w.calmSince = 0, end, w.now, w.now
	for _, n := range victims {
		w.away |= 1 << n.index
	}
	w.note("away:", strconv.FormatUint(uint64(w.away), 2), "silently:", strconv.FormatBool(end == linkapi.EndSilent))
	w.after(w.outageTime(), w.heal)
	if slices.Contains(w.kinds, stop) && w.rand.IntN(2) == 0 { // the deploy goes on
		w.after(w.upTo(walkNotice), func() { w.join(nil) })
	}
}

func (w *walk) heal() {
	if w.away != 0 {
		w.away, w.faultAt, w.calmSince = 0, w.now, w.now
		w.note("heal")
	}
}

// kill ends nodes, except for the last one that stays.
func (w *walk) kill(end linkapi.End, victims ...*walker) {
	for _, n := range victims {
		if n.crashed || !w.hasOtherThan(n) {
			continue
		}
		for _, r := range mirrorsToPass(n) {
			if of := index(r.Instance); w.nodes[of].crashed && !n.views[of].isKnown {
				w.untraced = append(w.untraced, of)
			}
		}
		w.remove(n, end)
		w.note(n.self.Instance, "dies, silently:", strconv.FormatBool(end == linkapi.EndSilent))
		predecessor := []*walker{n, nil}[w.rand.IntN(2)]
		w.after(w.outageTime(), func() { w.join(predecessor) })
	}
}

func (w *walk) hasOtherThan(n *walker) bool {
	return slices.ContainsFunc(w.running, func(i int) bool { return i != n.index && !w.nodes[i].isStopping })
}

func (w *walk) remove(n *walker, end linkapi.End) {
	n.crashed, n.end, w.faultAt, w.calmSince = true, end, w.now, w.now
	w.running = slices.DeleteFunc(slices.Clone(w.running), func(i int) bool { return i == n.index })

	for _, j := range w.untraced {
		if !slices.ContainsFunc(w.running, func(i int) bool { return w.nodes[i].heardOf[j] || w.nodes[i].views[j].hasMet }) {
			w.warn(n, "was the last node to have heard of "+strconv.Itoa(j)+", so none can know of that loss")
		}
	}
}

// disturb may cause more faults at a step of an adoption, or just after it.
func (w *walk) disturb(adopter *walker) {
	if w.mishaps == 0 || w.rand.IntN(3) > 0 {
		return
	}
	w.mishaps--
	maybe := func(oneIn int, f func()) {
		switch w.rand.IntN(3 * oneIn) {
		case 0, 1:
			f()
		case 2:
			w.after(w.upTo(5*tick), f)
		}
	}

	maybe(2, w.heal)
	if slices.Contains(w.kinds, crash) {
		maybe(2, func() { w.kill(linkapi.EndReset, adopter) })
	}
	maybe(4, func() { w.cause(w.anyFault(), adopter) })
	maybe(4, func() { w.cause(w.anyFault(), w.anyNode()) })
}

func (w *walk) anyFault() fault { return w.kinds[w.rand.IntN(len(w.kinds))] }
