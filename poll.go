package cluster

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"
)

const (
	// Each lookup's context ends after the poll interval, within these bounds.
	lookupTimeoutMin = 5 * time.Second
	lookupTimeoutMax = 30 * time.Second

	// lookupLate is how long after its context a lookup may return before it is
	// reported as hanging.
	lookupLate = 5 * time.Second

	// confirmations are the lookups that must repeat an empty answer before it is
	// believed. They follow each other after confirmPause at most.
	confirmations = 2
	confirmPause  = 5 * time.Second
)

// Poll makes a strategy of a function that returns all nodes that there are. It
// is called immediately and then once per interval; each pause is up to a fifth
// shorter, so that the nodes don't all ask at the same moment. self is the node that
// asks, so lookup can register it in the table that it reads.
//
// Each call's context ends after interval, or after 5 seconds if interval is
// shorter, or 30 if it is longer. After an error, lookup is called again sooner,
// with a backoff that starts at 100 ms. If it returns no node other than self, the
// answer is believed only after two more lookups have confirmed it.
//
// interval must be at least a millisecond. Since functions can't be compared,
// [Supervisor.Apply] treats every Poll as a changed strategy, which disconnects
// nobody.
func Poll(interval time.Duration, lookup func(ctx context.Context, self Node) ([]Node, error)) Strategy {
	if lookup == nil {
		return poll{interval: interval}
	}
	return PollAnswers(interval, nil, func(ctx context.Context, d Discovery) Answer {
		nodes, err := lookup(ctx, d.Self())
		return Answer{Nodes: nodes, Err: err}
	})
}

// PollAnswers is [Poll] for a lookup that has more to say than a list of nodes. A
// value on wake triggers a lookup immediately; nil means that only the interval
// does. Strategies that poll can call the result's Run from their own.
func PollAnswers(interval time.Duration, wake <-chan struct{}, lookup func(ctx context.Context, d Discovery) Answer) Strategy {
	return poll{interval, wake, lookup}
}

type poll struct {
	interval time.Duration
	wake     <-chan struct{}
	lookup   func(ctx context.Context, d Discovery) Answer
}

// Validate implements the optional method of [Strategy].
func (p poll) Validate() error {
	var errs []error
	if p.interval < time.Millisecond {
		errs = append(errs, fmt.Errorf("interval is %s; want at least 1ms, such as 5*time.Second", p.interval))
	}
	if p.lookup == nil {
		errs = append(errs, errors.New("lookup is nil; want a function that returns the nodes"))
	}
	return errors.Join(errs...)
}

// Run implements [Strategy].
func (p poll) Run(ctx context.Context, d Discovery) error {
	failures, empty := 0, 0
	for {
		answer := p.ask(ctx, d)
		if ctx.Err() != nil {
			return nil
		}
		pause := p.interval - rand.N(p.interval/5+1)
		if answer.Err != nil {
			failures++
			pause = min(pause, backoff(failures))
		} else {
			failures = 0
		}
		if !answer.isEmpty(d.Self()) {
			empty = 0
		} else if answer.Err == nil && !answer.Partial && empty < confirmations {
			// A source that lists nobody may be broken: nobody is missing until it has
			// said so again.
			empty, answer.Partial = empty+1, true
			pause = min(pause, confirmPause)
		}
		d.Report(answer)
		if !sleep(ctx, pause, p.wake) {
			return nil
		}
	}
}

// ask makes one lookup. If that ignores the end of its context, ask reports a
// failure and waits on.
func (p poll) ask(ctx context.Context, d Discovery) Answer {
	timeout := min(max(p.interval, lookupTimeoutMin), lookupTimeoutMax)
	defer after(timeout+lookupLate, func() {
		d.Report(Answer{Err: fmt.Errorf("a lookup has not returned for %s, though its context ended after %s; there is no other until it does", timeout+lookupLate, timeout)})
	})()
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return p.lookup(ctx, d)
}
