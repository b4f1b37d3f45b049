// Package runner runs the strategy of a topology. It checks the answers, keeps the source's
// status, and runs the strategy again after a failure.
package runner

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"sync"
	"time"

	"github.com/libcluster-go/cluster/internal/calls"
	"github.com/libcluster-go/cluster/internal/resume"
	"github.com/libcluster-go/cluster/internal/timing"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/strategy"
)

const (
	// takeoverTimeout is how long a changed strategy waits for the old one to return.
	takeoverTimeout = 5 * time.Second
	// silenceTimeout is how long a strategy may say nothing before that is reported.
	silenceTimeout = 45 * time.Second
	// healthyRun is how long Run must last for its backoff to start from the beginning.
	healthyRun = timing.MaxBackoff
)

// A Sink takes the answers of a runner, with their nodes in canonical form.
type Sink interface {
	Update(strategy.Answer)
	// Finish is called when the strategy has given its final answer.
	Finish()
}

// Config sets up a [Runner].
type Config struct {
	Name     string // of the topology
	Strategy strategy.Strategy
	// Discovery is passed to the strategy. The runner sets Report, and adds Name to Logger.
	Discovery strategy.Discovery
	// Calls runs all goroutines.
	Calls *calls.Calls

	// These are used under the runner's lock, so they must neither block nor run user code.
	// Publish is called after each change of the status, even one without an event.
	Sink    Sink
	Publish func(...status.Event)
	Log     *slog.Logger
}

// A Runner runs one strategy. When the strategy changes, a new runner takes over.
type Runner struct {
	cfg    Config
	cancel context.CancelFunc
	done   chan struct{} // closed when the strategy has returned for the last time

	// These, like the failures in status, carry over to a strategy of the same type.
	panics     *calls.PanicLog
	progress   *resume.Store // nil unless the strategy is a Poller
	askedSince time.Time     // since when the first answer is awaited

	mu     sync.Mutex
	status status.Topology
}

// Start runs a strategy until it finishes, ctx is done or Stop is called. previous is the stopped
// runner that this one replaces, or nil.
func Start(ctx context.Context, cfg Config, previous *Runner) *Runner {
	r := &Runner{cfg: cfg, done: make(chan struct{}), panics: new(calls.PanicLog), askedSince: time.Now()}
	r.status = status.Topology{Name: cfg.Name, Strategy: fmt.Sprintf("%T", cfg.Strategy), State: status.SourceStarting}
	ctx, r.cancel = context.WithCancel(ctx)
	if _, ok := cfg.Strategy.(strategy.Poller); ok {
		r.progress = new(resume.Store)
	}
	if previous != nil {
		r.continueFrom(previous)
	}

	cfg.Calls.Go(func() {
		defer close(r.done)
		if previous != nil {
			r.awaitReturn(ctx, previous)
		}
		r.run(ctx)
	})
	return r
}

// continueFrom takes over what a strategy of the same type has learned and logged. Apply restarts
// those that can't be compared even if they haven't changed.
func (r *Runner) continueFrom(previous *Runner) {
	previous.mu.Lock()
	defer previous.mu.Unlock()
	old := previous.status
	if old.Strategy != r.status.Strategy {
		return
	}

	r.panics, r.progress, r.status.Skipped = previous.panics, previous.progress, old.Skipped
	if old.Failures > 0 {
		r.status.Failures, r.status.FailingSince, r.status.LastError = old.Failures, old.FailingSince, old.LastError
	}
	if old.State == status.SourceStarting {
		r.askedSince = previous.askedSince
	}
}

// Stop ends the runner. No answer counts after it has returned.
func (r *Runner) Stop() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.cancel()
}

// Status returns the source's status, without its nodes.
func (r *Runner) Status() status.Topology {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.status
}

// awaitReturn gives the previous strategy time to release what this one may need, such as a port.
func (r *Runner) awaitReturn(ctx context.Context, previous *Runner) {
	select {
	case <-previous.done:
	case <-time.After(takeoverTimeout):
		if ctx.Err() == nil {
			r.cfg.Log.Warn("the old strategy has not returned, so the new one starts next to it",
				"topology", r.cfg.Name, "strategy", previous.Status().Strategy, "after", takeoverTimeout)
		}
	}
}

func (r *Runner) run(ctx context.Context) {
	d := r.cfg.Discovery
	d.Logger = d.Logger.With("topology", r.cfg.Name)

	// Reloads may restart the strategy so often that no single run lasts for silenceTimeout.
	if time.Since(r.askedSince) >= silenceTimeout {
		r.reportSilence(ctx)
	}

	for failures := 1; ctx.Err() == nil; failures++ {
		began := time.Now()
		if err := r.runOnce(ctx, d); err == nil {
			return
		}

		if time.Since(began) >= healthyRun {
			failures = 1
		}
		timing.Sleep(ctx, timing.Backoff(failures, rand.Float64()))
	}
}

// runOnce calls Run, and reports how it ended.
func (r *Runner) runOnce(ctx context.Context, d strategy.Discovery) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // answers don't count once Run has returned
	d.Report = func(a strategy.Answer) { r.report(ctx, a) }

	stop := timing.After(silenceTimeout, func() { r.reportSilence(ctx) })
	defer stop()

	what := fmt.Sprintf("topology %q: %T.Run", r.cfg.Name, r.cfg.Strategy)
	err := r.cfg.Calls.Do(what, func() error { return r.cfg.Strategy.Run(resume.With(ctx, r.progress), d) })
	if err != nil {
		r.panics.Log(r.cfg.Log, err)
		r.report(ctx, strategy.Answer{Err: err})
		return err
	}
	r.finish(ctx)
	return nil
}
