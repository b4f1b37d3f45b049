// Package discovery runs a strategy in the test itself, without a supervisor.
package discovery

import (
	"context"
	"log/slog"
	"sync"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
)

// A Run is a running strategy.
type Run struct {
	// Stop ends the strategy, and waits until it has returned. The end of the test does that too.
	Stop func()

	tb      testing.TB
	timeout time.Duration
	answers chan cluster.Answer
}

// Self returns a function for [Start] that always names the same node.
func Self(n cluster.Node) func() cluster.Node { return func() cluster.Node { return n } }

// Start runs a strategy, which must return no error. The timeout limits each wait for an answer.
func Start(tb testing.TB, s cluster.Strategy, self func() cluster.Node, timeout time.Duration) *Run {
	tb.Helper()
	ctx, cancel := context.WithCancel(context.Background())
	r := &Run{tb: tb, timeout: timeout, answers: make(chan cluster.Answer, 10_000)}
	report := func(a cluster.Answer) {
		select {
		case r.answers <- a:
		case <-ctx.Done():
		}
	}

	var running sync.WaitGroup
	running.Go(func() {
		logger := slog.New(slog.NewTextHandler(tb.Output(), nil))
		if err := s.Run(ctx, cluster.Discovery{Self: self, Logger: logger, Report: report}); err != nil {
			tb.Error(err)
		}
	})
	r.Stop = func() { cancel(); running.Wait() }
	tb.Cleanup(r.Stop)
	return r
}

// Next returns the next answer.
func (r *Run) Next() cluster.Answer {
	r.tb.Helper()
	return r.Await("any answer", func(cluster.Answer) bool { return true })
}

// Await returns the next answer that meets the condition.
func (r *Run) Await(what string, met func(cluster.Answer) bool) cluster.Answer {
	r.tb.Helper()
	var last cluster.Answer
	for late := time.After(r.timeout); ; {
		select {
		case last = <-r.answers:
			if met(last) {
				return last
			}
		case <-late:
			r.tb.Fatalf("waited %s for %s; the last answer is %+v", r.timeout, what, last)
		}
	}
}
