package topics

import "github.com/libcluster-go/cluster/transport/mesh"

// This file has the queues of subscribers.go. They have no lock of their own.
//
// A queue is a linked list with many readers, each of which has a cursor. The list begins at the slowest cursor. No
// operation visits the cursors that are behind, except arrival.waiting, so stuck subscribers cost almost no time.

// An arrival is a publication or a gap in a queue.
type arrival struct {
	message mesh.Message // a gap has only From
	size    int          // the memory that the arrival takes, in bytes
	// concerns reports whether a subscription is old enough to get the arrival. Nil means that all get it.
	concerns func(*subscription) bool

	queue   *queue
	index   int64    // how many arrivals its queue had before it
	next    *arrival // the next arrival in its queue
	cursors int      // how many cursors point at it

	number       uint64   // how many arrivals all queues together had before it
	older, newer *arrival // its neighbours among the arrivals of all queues
}

// isFor reports whether a subscription gets an arrival, or passes over it.
func (a *arrival) isFor(s *subscription) bool { return a.concerns == nil || a.concerns(s) }

// waiting returns the subscriptions whose cursors point at an arrival.
func (a *arrival) waiting() (all []*subscription) {
	for _, c := range a.queue.cursors[:a.queue.behind] {
		if c.at == a {
			all = append(all, c.subscription)
		}
	}
	return all
}

// arrivals is a doubly linked list of what is in all queues, in the order of arrival.
type arrivals struct {
	oldest, newest *arrival
	bytes          int    // the sum of the sizes
	added          uint64 // how many arrivals the list has ever had
}

func (l *arrivals) add(a *arrival) {
	a.number, a.older = l.added, l.newest
	if l.newest == nil {
		l.oldest = a
	} else {
		l.newest.newer = a
	}

	l.newest = a
	l.bytes += a.size
	l.added++
}

func (l *arrivals) remove(a *arrival) {
	if a.older == nil {
		l.oldest = a.newer
	} else {
		a.older.newer = a.newer
	}
	if a.newer == nil {
		l.newest = a.older
	} else {
		a.newer.older = a.older
	}
	l.bytes -= a.size
}

// A queue holds the publications of one topic, or the gaps, until all of its cursors have passed them.
type queue struct {
	topic       string   // empty for the queue of gaps
	first, last *arrival // both are nil if all cursors have caught up
	pushed      int64    // how many arrivals the queue has ever had

	// cursors begins with those that point at an arrival, and behind is their number. The others have caught up.
	cursors []*cursor
	behind  int
}

// A cursor is the place of one subscription in one queue.
type cursor struct {
	subscription *subscription
	queue        *queue
	index        int      // its index in queue.cursors
	at           *arrival // the arrival that the subscription gets next; nil if it has caught up
}

// attach adds a cursor that has caught up.
func (q *queue) attach(c *cursor, s *subscription) {
	*c = cursor{subscription: s, queue: q, index: len(q.cursors)}
	q.cursors = append(q.cursors, c)
}

// detach removes a cursor that has caught up.
func (c *cursor) detach() {
	q, last := c.queue, len(c.queue.cursors)-1
	q.swap(c.index, last)
	q.cursors[last] = nil
	q.cursors = q.cursors[:last]
	c.queue = nil
}

// push appends an arrival, unless the queue has no cursor. It returns the cursors that had caught up, and now point at
// the arrival. That slice is valid until a cursor moves.
func (q *queue) push(a *arrival, all *arrivals) []*cursor {
	if len(q.cursors) == 0 {
		return nil
	}

	all.add(a)
	a.queue, a.index = q, q.pushed
	q.pushed++
	if q.last == nil {
		q.first = a
	} else {
		q.last.next = a
	}
	q.last = a

	caughtUp := q.cursors[q.behind:]
	for _, c := range caughtUp {
		c.at = a
	}
	a.cursors, q.behind = len(caughtUp), len(q.cursors)
	return caughtUp
}

// moveTo moves a cursor forward to an arrival, or to the end of its queue if to is nil. It frees the arrivals that all
// cursors have then passed. A cursor that has caught up stays where it is.
func (c *cursor) moveTo(to *arrival, all *arrivals) {
	if c.at == nil {
		return
	}

	q := c.queue
	c.at.cursors--
	c.at = to
	if to != nil {
		to.cursors++
	} else {
		q.behind--
		q.swap(c.index, q.behind)
	}

	for q.first != nil && q.first.cursors == 0 {
		all.remove(q.first)
		q.first = q.first.next
	}
	if q.first == nil {
		q.last = nil
	}
}

// remaining returns how many arrivals a cursor has yet to pass.
func (c *cursor) remaining() int64 {
	if c.at == nil {
		return 0
	}
	return c.queue.pushed - c.at.index
}

func (q *queue) swap(i, j int) {
	q.cursors[i], q.cursors[j] = q.cursors[j], q.cursors[i]
	q.cursors[i].index, q.cursors[j].index = i, j
}
