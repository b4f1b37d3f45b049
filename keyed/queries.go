package keyed

import (
	"container/list"
	"context"
	"fmt"
	"log/slog"
	"time"
)

// Save outlives its caller, so a queue in the database's pool would fill with writes that nobody waits for. With
// MaxQueries, calls queue here instead, where they can still give up. They hold no key meanwhile, so cached reads pass.
// Only running queries count, so a slow function, a busy key or a silent peer takes no room.
//
// The oldest call goes first, until several of those in a row have run out of time. Then the newest go first for a
// moment (adaptive LIFO). Nobody starves, because only the oldest can cause that.

const (
	maxLate        = 4 // so that a few impatient callers reorder nothing
	refillInterval = 25 * time.Millisecond
)

type queue struct {
	turns     list.List // of *turn, the oldest first
	late      int       // how many of the oldest calls in a row have run out of time
	lifoUntil time.Duration
	refilling bool
}

type turn struct {
	granted   chan struct{}
	began     time.Duration
	wasOldest bool // when it left the queue
}

func (m *Map[V]) room() int { return m.options.MaxQueries - int(m.queries.Load()) }

// needsTurn reports whether MaxQueries applies to a call of Do or View.
func (m *Map[V]) needsTurn(c *call[V]) bool {
	if m.options.MaxQueries == 0 {
		return false
	}
	c.began = m.now()
	e := m.directory.Entry(c.key)
	return c.purpose == forDo || m.loads[c.key] == nil && (e == nil || m.isStale(c, e))
}

// awaitTurn waits until the database has room for a call. Unless it fails, the caller calls endTurn at its end.
// May release m.mu.
func (m *Map[V]) awaitTurn(ctx context.Context, c *call[V]) (*turn, error) {
	q, t := &m.queue, &turn{began: c.began}
	if m.room() > min(q.turns.Len(), m.options.MaxQueries/2) { // overtake only to use an idle connection
		return t, nil
	}
	if !q.refilling {
		q.refilling, q.late = true, 0
		time.AfterFunc(refillInterval, m.onRefill)
	}

	wait := ctx
	if deadline, ok := ctx.Deadline(); ok { // leave time for the refusal to reach a remote caller
		var cancel context.CancelFunc
		wait, cancel = context.WithTimeout(ctx, time.Until(deadline)/10*9)
		defer cancel()
	}
	t.granted = make(chan struct{})
	place := q.turns.PushBack(t)
	err := m.await(wait, t.granted)
	if err == nil {
		return t, nil
	}
	if q.remove(place); !m.needsTurn(c) { // another call has loaded the value
		return t, nil
	}

	m.noteEnd(wait, t)
	m.log.Limited(slog.LevelWarn, "calls fail while they wait for the database", m.name,
		"map", m.name, "max_queries", m.options.MaxQueries)
	if ctx.Err() == nil {
		m.counts.Unavailable++
		err = ErrUnavailable
	}
	return nil, fmt.Errorf("waiting for the database, with Options.MaxQueries of %d: %w", m.options.MaxQueries, err)
}

func (q *queue) remove(place *list.Element) *turn {
	t, _ := place.Value.(*turn)
	t.wasOldest = place == q.turns.Front()
	q.turns.Remove(place)
	return t
}

func (m *Map[V]) noteEnd(ctx context.Context, t *turn) {
	switch q := &m.queue; {
	case !t.wasOldest:
	case ctx.Err() == nil:
		q.late = 0
	default:
		if q.late++; q.late >= maxLate {
			q.lifoUntil = m.now() + (m.now()-t.began)/2
		}
	}
}

func (m *Map[V]) endTurn(ctx context.Context, t *turn) {
	m.noteEnd(ctx, t)
	m.admit(1)
}

// admit lets up to n waiting calls begin.
func (m *Map[V]) admit(n int) {
	q := &m.queue
	for range min(n, m.room(), q.turns.Len()) {
		next := q.turns.Front()
		if m.now() < q.lifoUntil {
			next = q.turns.Back()
		}
		close(q.remove(next).granted)
	}
}

// onRefill hands out the room that admitted calls don't use, for as long as calls are waiting.
func (m *Map[V]) onRefill() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.admit(m.options.MaxQueries)
	if m.queue.refilling = m.queue.turns.Len() > 0; m.queue.refilling {
		time.AfterFunc(refillInterval, m.onRefill)
	}
}

// countQuery counts a call of Load, Save or Delete, until done is called. It runs without mu.
func (m *Map[V]) countQuery() (done func()) {
	m.queries.Add(1)
	return func() { m.queries.Add(-1) }
}
