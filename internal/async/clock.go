package async

import "time"

// A Clock holds the time of one step of a loop, and tracks when the next step is due.
type Clock struct{ now, next time.Time }

// NewClock returns the clock of a step that begins now.
func NewClock(now time.Time) *Clock { return &Clock{now: now} }

// Now returns when the step began.
func (c *Clock) Now() time.Time { return c.now }

// Next returns when to step again. Zero means that no step is needed until something changes.
func (c *Clock) Next() time.Time { return c.next }

// DueOrRequeue reports whether a time has come. If it hasn't, it schedules another step for that time, so that the loop
// doesn't sleep through it.
func (c *Clock) DueOrRequeue(at time.Time) bool { return !c.RequeueIfFuture(at) }

// RequeueIfFuture reports whether a time is in the future, and if so, schedules another step for it. It's the opposite
// of DueOrRequeue.
func (c *Clock) RequeueIfFuture(at time.Time) bool {
	if !at.After(c.now) {
		return false
	}
	c.next = Earlier(c.next, at)
	return true
}

// A Timer measures how long a condition has held. The zero value is ready to use.
type Timer struct {
	since time.Time // when the condition became true; zero while it's false
	fired bool
}

// Since returns when the condition became true, or zero while it's false.
func (t *Timer) Since() time.Time { return t.since }

// Fired reports whether [Timer.Fires] has returned true since the condition became true.
func (t *Timer) Fired() bool { return t.fired }

// Note records whether the condition holds now.
func (t *Timer) Note(c *Clock, holds bool) {
	t.since = Earlier(t.since, c.now)
	if !holds {
		*t = Timer{}
	}
}

// Lasts records whether the condition holds now, and reports whether it has held for d.
func (t *Timer) Lasts(c *Clock, holds bool, d time.Duration) bool {
	t.Note(c, holds)
	return holds && c.DueOrRequeue(t.since.Add(d))
}

// Fires records whether the condition holds now, and returns true once, when it has held for d. The condition must
// become false before the timer can fire again.
func (t *Timer) Fires(c *Clock, holds bool, d time.Duration) bool {
	if !t.Lasts(c, holds, d) || t.fired {
		return false
	}
	t.fired = true
	return true
}

// Earlier returns the earlier of two times. A zero time means never.
func Earlier(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
