package supervise

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/libcluster-go/cluster/internal/async/signal"
	"github.com/libcluster-go/cluster/internal/async/timing"
	"github.com/libcluster-go/cluster/internal/plan"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/transport"
)

// A list is the sink of a runner without a transport.
type list struct {
	mu     sync.Mutex
	source *plan.Source
}

func (l *list) Update(a strategy.Answer) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.source.Update(time.Now(), a)
}

func (l *list) Finish() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.source.Finish()
}

func (l *list) nodes() (nodes []transport.Node, next time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.source.Serving(time.Now())
}

// Watch runs a strategy without a transport, and calls update with each new list of nodes until
// ctx is done. Of cfg, it uses Timing, Calls and the logs. The caller waits for cfg.Calls.
func Watch(ctx context.Context, cfg Config, name string, s strategy.Strategy, update func([]transport.Node)) {
	var changed signal.Signal
	l := &list{source: plan.NewSource(name, cfg.Timing)}
	r := newRunner(runnerConfig{
		name: name, strategy: s, sink: l, calls: cfg.Calls, log: cfg.Log,
		discovery: strategy.Discovery{Observer: true, Self: func() transport.Node { return "" }, Logger: cfg.StrategyLog},
		publish:   func(...status.Event) { changed.Ring() },
	})
	cfg.Calls.Go(func() { r.run(ctx, nil) })
	defer r.stop()

	var last []transport.Node
	for called := false; ctx.Err() == nil; {
		wake := changed.Wait()
		firstAnswer := !called && !r.currentStatus().LastAnswer.IsZero()
		nodes, next := l.nodes()
		if firstAnswer || !slices.Equal(nodes, last) {
			last, called = nodes, true
			update(slices.Clone(nodes))
		}

		var due <-chan time.Time
		if !next.IsZero() {
			due = timing.Due(time.Until(next))
		}
		select {
		case <-wake:
		case <-due:
		case <-ctx.Done():
		}
	}
}
