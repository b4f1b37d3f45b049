package cluster

import (
	"container/list"
	"context"
	"sync"
	"time"

	"github.com/libcluster-go/cluster/internal/plan"
)

const (
	// maxUnread is how many events a reader can fall behind.
	maxUnread = 1024
	// eventBuffer is how many of those fit in the reader's channel, whose memory is reserved in advance.
	eventBuffer = 32
)

// An eventBus passes events to their readers. Its methods never block or run user code.
type eventBus struct {
	mu      sync.Mutex
	links   list.List                 // each open connection's NodeConnected event, oldest first
	byKey   map[linkKey]*list.Element // indexes links, because thousands of connections can end together
	readers map[*eventReader]bool
	closed  bool
}

// An eventReader is one call of Events. The bus's mu guards its backlog.
type eventReader struct {
	events   chan Event
	canceled <-chan struct{}
	forget   func() bool // stops watching the reader's context

	// backlog holds the events that didn't fit in the channel. While it isn't nil, forward is running, and only that
	// goroutine may send to the channel or close it.
	backlog []Event
}

// A linkKey identifies a connection. The mesh and each pool can have their own connection to the same node.
type linkKey struct {
	node     Node
	instance string
	pool     string // empty for the mesh
}

func newEventBus() *eventBus {
	return &eventBus{byKey: map[linkKey]*list.Element{}, readers: map[*eventReader]bool{}}
}

// subscribe returns a queue that starts with the current connections, followed by all later events.
func (b *eventBus) subscribe(ctx context.Context) <-chan Event {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := &eventReader{events: make(chan Event, eventBuffer), canceled: ctx.Done()}
	r.events <- b.currentLinksLocked()
	if b.closed {
		close(r.events)
		return r.events
	}

	b.readers[r] = true
	r.forget = context.AfterFunc(ctx, func() {
		b.mu.Lock()
		defer b.mu.Unlock()
		b.removeLocked(r)
	})
	return r.events
}

// close ends every subscription. Queued events can still be read.
func (b *eventBus) close() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for r := range b.readers {
		r.forget()
		b.removeLocked(r)
	}
	b.closed = true
}

func (b *eventBus) removeLocked(r *eventReader) {
	if b.readers[r] && r.backlog == nil {
		close(r.events)
	}
	delete(b.readers, r)
}

func (b *eventBus) publish(from plan.Event) {
	e := Event{
		Kind: EventKind(from.Kind), Time: from.Time, Node: from.Node, Instance: from.Instance, Topology: from.Topology,
		OwnConnection: from.OwnConnection, Cause: Cause(from.Cause), Reason: from.Reason, Err: from.Err, Count: from.Count,
	}

	b.mu.Lock()
	defer b.mu.Unlock()
	b.updateLinksLocked(e)
	for r := range b.readers {
		b.sendLocked(r, e)
	}
}

func (b *eventBus) sendLocked(r *eventReader, e Event) {
	if r.backlog == nil {
		select {
		case r.events <- e:
			return
		default:
			go b.forward(r)
		}
	}

	r.backlog = append(r.backlog, e)
	if len(r.events)+len(r.backlog) > maxUnread+2 { // EventsMissed and CurrentLinks don't count
		b.skipLocked(r)
	}
}

// forward moves a reader's backlog to its channel, until the reader has caught up or its context is canceled.
func (b *eventBus) forward(r *eventReader) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for len(r.backlog) > 0 {
		e := r.backlog[0]
		r.backlog = r.backlog[1:]

		b.mu.Unlock()
		select {
		case r.events <- e:
			b.mu.Lock()
		case <-r.canceled: // nobody may be reading, so leave only what fits in the channel
			b.mu.Lock()
			delete(b.readers, r)
			r.backlog = append(r.backlog, e)
			b.skipLocked(r)
			r.events <- r.backlog[0]
			r.events <- r.backlog[1]
			r.backlog = nil
		}
	}

	r.backlog = nil
	if !b.readers[r] {
		close(r.events)
	}
}

// skipLocked empties a reader's channel, and replaces its backlog with EventsMissed and CurrentLinks.
func (b *eventBus) skipLocked(r *eventReader) {
	for isEmpty := false; !isEmpty; {
		select {
		case e := <-r.events:
			r.backlog = append(r.backlog, e)
		default:
			isEmpty = true
		}
	}

	missed := 0
	for _, e := range r.backlog {
		if e.Kind == EventsMissed {
			missed += e.Count
		} else if e.Kind != CurrentLinks {
			missed++
		}
	}
	r.backlog = []Event{{Kind: EventsMissed, Time: time.Now(), Count: missed}, b.currentLinksLocked()}
}

// updateLinksLocked applies an event to b.links.
func (b *eventBus) updateLinksLocked(e Event) {
	key := linkKey{node: e.Node, instance: e.Instance}
	if e.OwnConnection {
		key.pool = e.Topology
	}

	if e.Kind == NodeConnected {
		b.byKey[key] = b.links.PushBack(e)
	} else if link := b.byKey[key]; e.Kind == NodeDisconnected && link != nil {
		b.links.Remove(link)
		delete(b.byKey, key)
	}
}

// currentLinksLocked returns an event that lists the open connections.
func (b *eventBus) currentLinksLocked() Event {
	var links []Event
	for l := b.links.Front(); l != nil; l = l.Next() {
		link, _ := l.Value.(Event)
		if !b.closed || link.OwnConnection { // only custom connections survive shutdown
			links = append(links, link)
		}
	}
	return Event{Kind: CurrentLinks, Time: time.Now(), Links: links}
}
