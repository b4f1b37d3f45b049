package strategy

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/resume"
	"github.com/libcluster-go/cluster/internal/timing"
	"github.com/libcluster-go/cluster/transport"
)

const (
	// A lookup times out after the interval, clamped to minTimeout and maxTimeout. After slow
	// lookups, the timeout grows up to slowTimeout.
	minTimeout  = 5 * time.Second
	maxTimeout  = 30 * time.Second
	slowTimeout = 2 * time.Minute

	// hangsAfter is how long after its timeout a lookup is reported as hanging.
	hangsAfter = 5 * time.Second

	// confirmations is how many lookups must repeat an empty answer before it is believed.
	// They are at most confirmPause apart.
	confirmations = 2
	confirmPause  = 5 * time.Second
)

// Poll makes a strategy from a function that returns all nodes: a node that it no longer
// returns is disconnected after the remove grace. self is the node that asks, so lookup can
// register it in the table that it reads. [Poller] describes when lookup is called; use it
// directly if the list may be incomplete.
func Poll(interval time.Duration, lookup func(ctx context.Context, self Node) ([]Node, error)) Strategy {
	p := Poller{Interval: interval}
	if lookup != nil {
		p.Lookup = func(ctx context.Context, d Discovery) Answer {
			nodes, err := lookup(ctx, d.Self())
			return Answer{Nodes: nodes, Complete: err == nil, Err: err}
		}
	}
	return p
}

// A Poller is a strategy that asks a source regularly. Other strategies can call its Run
// from their own.
//
// Each lookup times out after Interval, clamped to between 5 and 30 seconds, or after twice
// the time that the previous lookup took if that is longer, up to 2 minutes. After an error,
// the next lookup comes sooner, with a backoff that starts at 100 ms.
//
// An answer that names no node, or a complete one that names only this node, is believed
// only after two more lookups, at most 5 seconds apart, have confirmed it. Until then it is
// reported as provisional.
//
// Each Apply restarts a Poller, because functions can't be compared. That cancels a lookup that is
// under way and starts another, but resets neither the timeout nor the confirmation. A strategy that
// wraps a Poller starts from the beginning, so it should implement [Equaler].
type Poller struct {
	// Interval is the pause between lookups, at least a millisecond. Each pause is up to a
	// fifth shorter, so that the nodes don't all ask at the same moment.
	Interval time.Duration

	// Wake triggers a lookup with each value. If it is nil or closed, only Interval does.
	Wake <-chan struct{}

	// Lookup asks the source, the first time immediately. Within one Run, calls never overlap.
	Lookup func(ctx context.Context, d Discovery) Answer
}

// Validate implements [Validator].
func (p Poller) Validate() error {
	var errs []error
	if p.Interval < time.Millisecond {
		errs = append(errs, fmt.Errorf("interval is %s; want at least 1ms, such as 5*time.Second", p.Interval))
	}
	if p.Lookup == nil {
		errs = append(errs, errors.New("lookup is nil; want a function that returns the nodes"))
	}
	return errors.Join(errs...)
}

// Run implements [Strategy]. It returns an error only if Validate does.
func (p Poller) Run(ctx context.Context, d Discovery) error {
	if err := p.Validate(); err != nil {
		return err
	}

	usualTimeout := min(max(p.Interval, minTimeout), maxTimeout)
	store, failures := resume.From(ctx), 0
	progress := store.Load()
	if time.Since(progress.ConfirmAt) > maxTimeout { // those empty answers are too old to count
		progress.Empty = 0
	}

	for first := true; ctx.Err() == nil; first = false {
		began := time.Now()
		answer := p.ask(ctx, d, timing.NextTimeout(progress.Took, usualTimeout, slowTimeout))
		if ctx.Err() != nil {
			break
		}
		progress.Took = time.Since(began)

		pause := p.Interval - rand.N(p.Interval/5+1)
		if answer.Err != nil {
			failures++
			pause = min(pause, timing.Backoff(failures, rand.Float64()))
		} else {
			failures = 0
		}

		// A source that lists no nodes may be broken, so further lookups must confirm the answer.
		switch {
		case !answer.isEmpty(d.Self()):
			progress.Empty, progress.ConfirmAt = 0, time.Time{}
		case answer.Err != nil:
		case first && began.Before(progress.ConfirmAt): // a restart has caused this lookup
			answer.Complete, answer.Provisional = false, true
			pause = min(pause, time.Until(progress.ConfirmAt))
		case progress.Empty < confirmations:
			answer.Complete, answer.Provisional = false, true
			pause = min(pause, confirmPause)
			progress.Empty, progress.ConfirmAt = progress.Empty+1, time.Now().Add(pause)
		default:
			progress.ConfirmAt = time.Now()
		}

		store.Save(progress)
		d.Report(answer)
		p.wait(ctx, pause)
	}
	return nil
}

// ask makes one lookup. If the lookup ignores the end of its context, ask reports a
// failure and keeps waiting.
func (p Poller) ask(ctx context.Context, d Discovery, timeout time.Duration) Answer {
	stop := timing.After(timeout+hangsAfter, func() {
		d.Report(Answer{Err: fmt.Errorf("a lookup has not returned for %s, though its context ended after %s; there is no other until it does", timeout+hangsAfter, timeout)})
	})
	defer stop()

	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return p.Lookup(ctx, d)
}

// wait returns when the next lookup is due, or ctx is done.
func (p Poller) wait(ctx context.Context, pause time.Duration) {
	due := time.Now().Add(pause)
	select {
	case <-timing.Due(pause):
	case <-ctx.Done():
	case _, open := <-p.Wake:
		if !open {
			timing.Sleep(ctx, time.Until(due))
		}
	}
}

// isEmpty reports whether the answer names no node, or says that there is none but self.
func (a Answer) isEmpty(self Node) bool {
	named := slices.Concat(a.Nodes, a.Keep, a.Gone)
	if !a.Complete {
		return len(named) == 0
	}
	return !slices.ContainsFunc(named, func(n Node) bool {
		canonical, err := transport.ParseNode(string(n))
		return err != nil || canonical.Addr() != self.Addr()
	})
}
