package members

import "time"

// A clock holds the time of one iteration (step) of the manager's loop, and collects when the next is needed.
type clock struct {
	now  time.Time
	next time.Time // when the manager's loop must run again; zero means when something happens
}

// requeueIfFuture reports whether a time is in the future. If so, it makes the manager's loop run again then.
func (c *clock) requeueIfFuture(at time.Time) bool {
	if !at.After(c.now) {
		return false
	}
	if c.next.IsZero() || at.Before(c.next) {
		c.next = at
	}
	return true
}

// A timer measures for how long a condition has held. The zero value works.
type timer struct {
	since time.Time // since when the condition has held; zero while it doesn't hold
	fired bool
}

// lasts notes whether the condition holds now, and reports whether it has held for d.
func (t *timer) lasts(c *clock, holds bool, d time.Duration) bool {
	if !holds {
		*t = timer{}
		return false
	}
	if t.since.IsZero() {
		t.since = c.now
	}
	return !c.requeueIfFuture(t.since.Add(d))
}

// fires notes whether the condition holds now, and reports true once when it has held for d. It fires again only after
// the condition has ended.
func (t *timer) fires(c *clock, holds bool, d time.Duration) bool {
	if !t.lasts(c, holds, d) || t.fired {
		return false
	}
	t.fired = true
	return true
}
