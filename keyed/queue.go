package keyed

import (
	"container/list"
	"context"
	"time"
)

const (
	maxLate = 4           // so that a few impatient callers reorder nothing
	maxLIFO = time.Second // how long newer calls may overtake the oldest waiter, which may be a handover
)

// A queue holds the calls that wait for a key or for the database. The oldest goes first. But if the oldest keep giving
// up, the next ones would probably run too late as well. The newest then go first, for half as long as the last of
// those has waited, up to maxLIFO (adaptive LIFO). Nobody starves, because only the oldest can cause that.
type queue struct {
	waiting   list.List // of *turn, the oldest first
	late      int       // how many of the oldest have given up lately
	lifoUntil time.Time // applies once late has reached maxLate
}

// A turn is one call's wait in a queue. It is nil if the call didn't have to wait.
type turn struct {
	queue     *queue
	began     time.Time
	granted   chan struct{}
	wasOldest bool // when it left the queue
}

func (q *queue) len() int {
	if q == nil {
		return 0
	}
	return q.waiting.Len()
}

// wakeNext ends the wait of one call. The queue must not be empty.
func (q *queue) wakeNext() {
	next := q.waiting.Front()
	if q.late >= maxLate && time.Until(q.lifoUntil) > 0 {
		next = q.waiting.Back()
	}
	close(q.remove(next).granted)
}

func (q *queue) remove(place *list.Element) *turn {
	t, _ := place.Value.(*turn)
	t.wasOldest = place == q.waiting.Front()
	q.waiting.Remove(place)
	return t
}

// waitIn waits until wakeNext picks this call. It fails only with the cause of ctx.
// May release m.mu.
func (m *Map[V]) waitIn(ctx context.Context, q *queue) (*turn, error) {
	t := &turn{queue: q, began: time.Now(), granted: make(chan struct{})}
	place := q.waiting.PushBack(t)
	if err := m.await(ctx, t.granted); err != nil {
		q.remove(place).end(ctx)
		return nil, err
	}
	return t, nil
}

// end notes whether a call has run out of time. If its work ends with ctx, that may never happen within the queue.
func (t *turn) end(ctx context.Context) {
	if t == nil || !t.wasOldest || ctx.Err() == nil {
		return
	}
	q := t.queue
	if t.began.After(q.lifoUntil) {
		q.late = 0
	}
	q.late, q.lifoUntil = q.late+1, time.Now().Add(min(time.Since(t.began)/2, maxLIFO))
}
