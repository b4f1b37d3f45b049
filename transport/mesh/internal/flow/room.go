package flow

import (
	"slices"
	"sync"

	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// A Budget divides the memory for large messages among all links of a node. Its methods may be
// called from any goroutine.
type Budget struct {
	limit int

	mu      sync.Mutex
	used    int
	held    map[wire.Key]int
	moved   map[wire.Key]bool // the handlers whose messages have made progress since the last Tick
	waiting []*Room
}

// NewBudget returns a budget of limit bytes.
func NewBudget(limit int) *Budget {
	return &Budget{limit: limit, held: map[wire.Key]int{}, moved: map[wire.Key]bool{}}
}

// A Room is the part of a budget that one message holds or waits for. Nil stands for a message
// that needs none.
type Room struct {
	budget  *Budget
	key     wire.Key
	size    int
	notify  func(granted bool) // must not wait
	granted bool               // the budget's mu guards it
}

// Used returns the bytes that are granted now.
func (b *Budget) Used() int {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.used
}

// Exhausted reports whether a message for a handler waits for room.
func (b *Budget) Exhausted(key wire.Key) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return slices.ContainsFunc(b.waiting, func(r *Room) bool { return r.key == key })
}

// reserve asks for room. It never waits; notify is called once there is some.
func (b *Budget) reserve(key wire.Key, size int, notify func(granted bool)) *Room {
	b.mu.Lock()
	defer b.mu.Unlock()
	r := &Room{budget: b, key: key, size: size, notify: notify}
	b.waiting = append(b.waiting, r)
	b.grant()
	return r
}

// grant gives room to waiting messages, in order of arrival per handler. The caller holds mu.
func (b *Budget) grant() {
	blocked := map[wire.Key]bool{}
	for _, r := range b.waiting {
		if blocked[r.key] || !b.fits(r) {
			blocked[r.key] = true
			continue
		}

		r.granted = true
		b.used += r.size
		b.held[r.key] += r.size
		r.notify(true)
	}
	b.waiting = slices.DeleteFunc(b.waiting, func(r *Room) bool { return r.granted })
}

func (b *Budget) fits(r *Room) bool {
	// One reply always fits, because the handlers that hold all the room may be waiting for it.
	onlyReply := r.key == wire.Key{} && b.held[r.key] == 0

	// A handler gets about half of the room that others don't hold, so a stuck one blocks no other.
	return onlyReply || b.held[r.key]+r.size <= b.limit-b.used
}

// Tick tells waiting senders if the messages ahead of theirs have moved, so they don't give up.
func (b *Budget) Tick() {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, r := range b.waiting {
		behindOthers := b.held[r.key] == 0 && len(b.moved) > 0
		if b.moved[r.key] || behindOthers {
			r.notify(false)
		}
	}
	clear(b.moved)
}

// fill notes that a part has arrived. It fails if the sender hasn't waited for the grant.
func (r *Room) fill() error {
	if r == nil {
		return nil
	}

	r.budget.mu.Lock()
	defer r.budget.mu.Unlock()
	if !r.granted {
		return wire.Malformed("a part before its grant")
	}
	r.budget.moved[r.key] = true
	return nil
}

// Release gives the room back, or stops waiting for it. It may be called once.
func (r *Room) Release() {
	if r == nil {
		return
	}

	b := r.budget
	b.mu.Lock()
	defer b.mu.Unlock()
	if r.granted {
		b.used -= r.size
		b.held[r.key] -= r.size
		b.moved[r.key] = true
	}
	if b.held[r.key] == 0 {
		delete(b.held, r.key)
	}

	b.waiting = slices.DeleteFunc(b.waiting, func(other *Room) bool { return other == r })
	b.grant()
}
