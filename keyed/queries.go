package keyed

import (
	"context"
	"fmt"
	"log/slog"
	"time"
)

// Save outlives its caller, so a queue in the database's pool would fill with writes that nobody waits for. With
// MaxQueries, calls queue here instead, where they can still give up. They hold no key meanwhile, so cached reads pass.
// Only running queries count, so a slow function, a busy key or a silent peer takes no room.

const refillInterval = 25 * time.Millisecond

func (m *Map[V]) room() int {
	if m.life.Err() != nil { // the calls will fail, and needn't wait for queries that ignore the stop
		return m.options.MaxQueries
	}
	return m.options.MaxQueries - int(m.queries.Load())
}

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
	if m.room() > min(m.queue.len(), m.options.MaxQueries/2) { // overtake only to use an idle connection
		return nil, nil
	}
	if !m.refilling {
		m.refilling = true
		time.AfterFunc(refillInterval, m.onRefill)
	}

	wait := ctx
	if deadline, ok := ctx.Deadline(); ok { // leave time for the refusal to reach a remote caller
		var cancel context.CancelFunc
		wait, cancel = context.WithTimeout(ctx, time.Until(deadline)/10*9)
		defer cancel()
	}
	t, err := m.waitIn(wait, &m.queue)
	if err == nil || !m.needsTurn(c) { // another call may have loaded the value
		return t, nil
	}

	m.log.Limited(slog.LevelWarn, "calls fail while they wait for the database", m.name,
		"map", m.name, "max_queries", m.options.MaxQueries)
	if ctx.Err() == nil {
		m.counts.Unavailable++
		err = ErrUnavailable
	}
	return nil, fmt.Errorf("waiting for the database, with Options.MaxQueries of %d: %w", m.options.MaxQueries, err)
}

func (m *Map[V]) endTurn(ctx context.Context, t *turn) {
	t.end(ctx)
	m.admit(1)
}

// admit lets up to n waiting calls begin.
func (m *Map[V]) admit(n int) {
	for range min(n, m.room(), m.queue.len()) {
		m.queue.wakeNext()
	}
}

// onRefill hands out the room that admitted calls don't use, for as long as calls are waiting.
func (m *Map[V]) onRefill() {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.admit(m.options.MaxQueries)
	if m.refilling = m.queue.len() > 0; m.refilling {
		time.AfterFunc(refillInterval, m.onRefill)
	}
}

// countQuery counts a call of Load, Save or Delete, until done is called. It runs without mu.
func (m *Map[V]) countQuery() (done func()) {
	m.queries.Add(1)
	return func() { m.queries.Add(-1) }
}
