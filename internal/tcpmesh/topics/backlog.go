package topics

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/tcpmesh/flow"
	"github.com/libcluster-go/cluster/internal/tcpmesh/link"
	"github.com/libcluster-go/cluster/internal/tcpmesh/tasks"
	"github.com/libcluster-go/cluster/internal/tcpmesh/wire"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// This file sends publications. A recipient whose link has room gets a publication at once. For all
// others, Publish appends one copy to the backlog, which is a linked list. Each of those recipients points
// at its next entry, and has a goroutine that feeds it from there until it has caught up. The garbage
// collector frees the entries that all have passed. pace.go says what happens when the backlog is full.

const (
	// MaxData is the most data that a publication may have.
	MaxData = 1 << 20
	// entryOverhead is the memory that a queued publication takes besides its header and data, in bytes.
	entryOverhead = 80
	// batchSize is how many bytes of its backlog a recipient is sent before the hub's lock is acquired again.
	batchSize = 64 << 10
)

// A Publication is one call of Publish.
type Publication struct {
	Topic  string
	Header wire.Header
	Data   []byte
}

// A position is a place in the backlog, the queue of publications for slow nodes. It counts all that was ever queued
// before.
type position struct{ bytes, entries int64 }

// An entry is a publication in the backlog, the linked list that waits for slow nodes. Only next changes, once, under
// the hub's mu.
type entry struct {
	position
	next   *entry
	header wire.Header
	data   []byte // the encoded publication: the topic, and then the program's data
	local  bool   // true if this node's own subscribers get the publication, too
}

// A recipient is a node that gets this node's publications. The hub's mu guards the fields after self.
type recipient struct {
	node transport.Node
	link *link.Link
	self bool

	next      *entry             // the first queued publication that the node hasn't been sent; nil if it has caught up
	gapDue    bool               // true if publications for the node were dropped, and it hasn't been told yet
	interrupt context.CancelFunc // cancels the sending of queued publications; nil if the node has caught up
	pace      pace
}

// Publish accepts a publication for all linked nodes. If it fails, no node gets the publication.
func (h *Hub) Publish(ctx context.Context, p *Publication) error {
	if limit := min(MaxData, h.options.Inbox.Limits.MaxMessage-1-len(p.Topic)); len(p.Data) > limit {
		return fmt.Errorf("%w: a publication of %d bytes; want at most %d, or use Broadcast", mesh.ErrTooLarge, len(p.Data), limit)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}

	var loopback *link.Link
	local := h.Subscribers.has(p.Topic)
	if local {
		loopback, _ = h.options.Loopback() // fails only late in a stop, when subscribers are owed nothing
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if err := h.awaitRoom(ctx); err != nil {
		return err
	}
	if loopback != nil && h.self == nil {
		h.self = &recipient{node: h.options.Inbox.Self(), link: loopback, self: true}
		h.recipients = append(h.recipients, h.self)
	}

	h.published = true
	h.distribute(ctx, p, local)
	return nil
}

// distribute sends a publication to each recipient, or adds it to that recipient's backlog. It never
// waits. The caller holds mu.
func (h *Hub) distribute(ctx context.Context, p *Publication, local bool) {
	h.scratch = wire.AppendPublication(h.scratch[:0], p.Topic, p.Data)
	now := entry{header: p.Header, data: h.scratch, local: local}

	var kept *entry
	for _, r := range h.recipients {
		caughtUp := r.interrupt == nil
		if caughtUp && h.send(ctx, r, flow.NoWait, &now) {
			continue
		}

		if kept == nil {
			kept = h.keep(now)
		}
		if r.next == nil {
			r.next = kept
		}
		if caughtUp {
			r.interrupt = func() {} // a placeholder until feed begins its first batch
			h.options.Inbox.Tasks.Go(func() { h.feed(r) })
		}
	}

	if kept == nil {
		h.last = nil // nobody has a backlog
	}
}

// keep appends a copy of a publication to the backlog, where it waits for slow nodes. The caller holds mu.
func (h *Hub) keep(e entry) *entry {
	e.position, e.data = h.end, slices.Clone(e.data)
	h.end.bytes += int64(entryOverhead + len(e.header) + cap(e.data))
	h.end.entries++

	if h.last != nil {
		h.last.next = &e
	}
	h.last = &e
	return &e
}

// send passes a publication to a node's link. If the node can never get it, send tells the node that it has missed one.
// It reports false if the link has no room, or if ctx has ended the wait for room.
func (h *Hub) send(ctx context.Context, r *recipient, mode flow.Mode, e *entry) (done bool) {
	if r.self && !e.local {
		return true
	}

	err := r.link.Send(ctx, mode, &wire.Message{Type: wire.TypeMessage, Subject: wire.TopicSubject, Header: e.header, Data: e.data})
	switch {
	case err == nil:
	case errors.Is(err, mesh.ErrQueueFull):
		return false
	case r.self, errors.Is(err, mesh.ErrStopping): // the subscribers of a node that stops are owed nothing
	case errors.Is(err, mesh.ErrTooLarge):
		h.options.Log.Limited(slog.LevelWarn, "a publication is too large for a node; give all nodes the same Config.MaxMessage",
			string(r.node), "node", r.node, "error", err)
		fallthrough
	default:
		h.options.Unsent.Add(1)
		r.link.SendGap()
	}
	return true
}

// feed sends a recipient its backlog, and returns when there is none left.
func (h *Hub) feed(r *recipient) {
	h.mu.Lock()
	defer h.mu.Unlock()

	for r.next != nil || r.gapDue {
		if r.gapDue {
			r.link.SendGap()
			r.gapDue = false
			continue
		}

		ctx, cancel := context.WithCancel(context.Background())
		r.interrupt = cancel
		first, last := r.next, r.next
		for last.next != nil && last.bytes-first.bytes < batchSize {
			last = last.next
		}

		h.mu.Unlock()
		// Only drop interrupts a send, and it sets gapDue. So a batch that is cut short is always covered by a gap.
		for e := first; h.send(ctx, r, flow.Wait, e) && e != last; {
			e = e.next
		}
		cancel()
		h.mu.Lock()

		if !r.gapDue {
			r.next = last.next
		}
		h.moved.Broadcast()
	}
	r.interrupt = nil
}

// drop discards the publications that are queued for a node, and returns their number. It leaves telling the node to
// feed, because only feed knows when its last publication has reached the link. The caller holds mu.
func (h *Hub) drop(r *recipient) (publications int64) {
	if r.next == nil {
		return 0
	}

	publications = h.end.entries - r.next.entries
	h.options.Unsent.Add(publications)
	r.next, r.gapDue = nil, true
	r.interrupt()
	h.moved.Broadcast()
	return publications
}

// Flush waits until the present backlog of a link has been sent. At the deadline, it drops the rest.
func (h *Hub) Flush(l *link.Link, deadline time.Time) {
	h.mu.Lock()
	r, end := h.find(l), h.end
	h.mu.Unlock()
	if r == nil {
		return
	}

	isSent := func() bool { return r.next == nil || r.next.entries >= end.entries }
	tasks.Await(context.Background(), &h.moved, time.Until(deadline), func() bool {
		h.mu.Lock()
		defer h.mu.Unlock()
		return isSent()
	})

	h.mu.Lock()
	defer h.mu.Unlock()
	if !isSent() {
		h.options.Log.Warn("this node is leaving, and drops the publications that a slow node hasn't taken; "+
			"make its subscribers faster",
			"node", r.node, "publications", h.drop(r))
	}
}

// EndBacklog discards the publications queued for a link that is about to be closed. It reports whether the peer must
// be told that it has missed some.
func (h *Hub) EndBacklog(l *link.Link) (gap bool) {
	h.mu.Lock()
	defer h.mu.Unlock()
	r := h.find(l)
	h.recipients = slices.DeleteFunc(h.recipients, func(other *recipient) bool { return other == r })
	h.drop(r)
	return r.gapDue
}

// find returns the recipient of a link, or nil. The caller holds mu.
func (h *Hub) find(l *link.Link) *recipient {
	for _, r := range h.recipients {
		if r.link == l {
			return r
		}
	}
	return nil
}
