package topics

import (
	"encoding/hex"
	"log/slog"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/link"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// UnlinkedTime is how long a member may have no link with this node before that is a gap. Every new
// node is a member for a moment before it is linked.
const UnlinkedTime = 2 * time.Second

// pacePeriod is the time over which the waits for a recipient are added up.
const pacePeriod = 10 * time.Second

// An absence is a member without a link.
type absence struct {
	from     *wire.Hello // has at least the instance and the node
	since    time.Time
	left     bool // in good order, so it publishes no more; peers may list it a little longer
	reported bool

	neverLinked, wasReady bool
}

// SetJoining says whether the supervisor is still looking for the other nodes. Only a node's first
// join counts: its subscribers must learn of all that it misses afterwards.
func (h *Hub) SetJoining(joining bool) {
	switch in := h.options.Inbox; {
	case joining && !h.announced:
		in.SetJoined(nil)
	case !joining && in.Joined() == nil:
		in.SetJoined(new(time.Now()))
	}
	h.announced = true
}

// LinkUp adds a link whose reader hasn't started.
func (h *Hub) LinkUp(peer *wire.Hello, l *link.Link) {
	if a := h.absent[peer.Instance]; a != nil && a.reported {
		l.ReportGap()
	}
	delete(h.absent, peer.Instance)

	// The frame is ahead of this node's first digest, which a joining peer waits for.
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.published {
		l.Control(wire.TypeGap, wire.Gap{}.Encode())
	} else if !h.publishedBy.IsZero() {
		l.Control(wire.TypeGap, wire.Gap{Age: time.Since(h.publishedBy)}.Encode())
	}
	h.peers = append(slices.Clip(h.peers), &recipient{node: peer.Node, link: l})
}

// LinkDown removes a link that has been closed. left is true if the peer has left in good order, or
// if this node is leaving.
func (h *Hub) LinkDown(peer *wire.Hello, l *link.Link, left bool) {
	h.mu.Lock()
	h.peers = slices.DeleteFunc(slices.Clone(h.peers), func(r *recipient) bool { return r.link == l })
	h.mu.Unlock()

	h.absent[peer.Instance] = &absence{from: peer, since: time.Now(), left: left}
	if !left {
		h.options.Inbox.Gap(peer)
	}
}

// Tick is called regularly with the members, which may be left out unless the hub is Attached.
func (h *Hub) Tick(members []transport.Record) {
	h.mu.Lock()
	if h.published { // reading the clock for each publication would slow them down
		h.published, h.publishedBy = false, time.Now()
	}
	peers, self := h.peers, h.self
	h.mu.Unlock()

	for _, r := range peers {
		h.check(r)
	}
	if self != nil {
		h.check(self)
	}
	h.checkAbsent(members)
}

// check gives a recipient that has caught up its gap, even if nothing more is published. It also warns of
// one that is never skipped, because it takes each publication just in time, but sets the pace for all.
func (h *Hub) check(r *recipient) {
	r.skips()

	elapsed := time.Since(r.periodBegan)
	if elapsed < pacePeriod {
		return
	}
	if waited := r.takeWaited(); waited > elapsed/2 {
		h.options.Log.Limited(slog.LevelWarn, "a slow node sets the pace of publications; make its subscribers faster, "+
			"or lower pubsub.MaxWait so that it is skipped", string(r.node), "node", r.node, "waited", waited, "of", elapsed)
	}
	r.periodBegan = time.Now()
}

// checkAbsent reports the gaps of members that have no link.
func (h *Hub) checkAbsent(members []transport.Record) {
	in := h.options.Inbox
	if in.Joined() == nil {
		members = nil
	}

	unlinked := map[wire.Instance]bool{}
	for _, m := range members {
		if m.Linked {
			continue
		}

		var id wire.Instance
		_, _ = hex.Decode(id[:], []byte(m.Instance)) // the mesh has encoded it
		unlinked[id] = true
		if h.absent[id] == nil {
			h.absent[id] = &absence{from: &wire.Hello{Instance: id, Node: m.Node}, since: time.Now(), neverLinked: true}
		}
		if m.State == transport.Ready {
			h.absent[id].wasReady = true
		}
	}

	for id, a := range h.absent {
		switch {
		case !unlinked[id]:
			delete(h.absent, id)
			if a.reported || a.neverLinked && a.wasReady { // it may have published in the meantime
				in.Gap(a.from)
			}
		case !a.left && !a.reported && time.Since(a.since) >= UnlinkedTime:
			a.reported = true
			in.Gap(a.from)
		}
	}
}
