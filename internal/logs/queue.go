// Package logs has what stands between the library and the user's log handler: a queue, and limits for the lines that
// repeat ([WithLimits]).
//
// [Queued] lets code log while it holds a lock or runs a loop that must not wait:
// the user's handler is called later, on a goroutine of its own.
//
//	log := Queued(cfg.Logger, wg.Go)
//	mu.Lock()
//	log.Info("peer up", "node", n) // only queues the line
//	mu.Unlock()
//
// The logger may be used from any goroutine. Lines reach the handler one at a time and in
// order. A line's values are read later, so they must not change. With and WithGroup
// call the handler immediately, so they aren't for code under a lock.
package logs

import (
	"context"
	"log/slog"
	"os"
	"sync"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
)

const (
	// limit is how many lines may wait. Further lines are dropped and counted.
	limit = 1024
	// limitDebug is the limit for lines below Info, so that they leave room for the others.
	limitDebug = limit / 2
)

// Queued returns a logger that passes its lines to the given logger asynchronously. start
// runs its argument on a goroutine that the caller waits for. It is called with a lock
// held, so it must not log.
func Queued(to *slog.Logger, start func(f func())) *slog.Logger {
	return slog.New(handler{to: to.Handler(), queue: &queue{start: start}})
}

type handler struct {
	to    slog.Handler
	queue *queue
}

// Enabled returns true, because the user's handler can only be asked later.
func (h handler) Enabled(context.Context, slog.Level) bool { return true }

// Handle queues a line.
func (h handler) Handle(_ context.Context, r slog.Record) error {
	h.queue.put(line{h.to, r.Clone()})
	return nil
}

// WithAttrs implements [slog.Handler].
func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.to.WithAttrs(attrs), h.queue}
}

// WithGroup implements [slog.Handler].
func (h handler) WithGroup(name string) slog.Handler { return handler{h.to.WithGroup(name), h.queue} }

type line struct {
	to     slog.Handler
	record slog.Record
}

type queue struct {
	start    func(f func())
	reported sync.Once // only the handler's first panic is reported

	mu      sync.Mutex
	lines   []line
	dropped int // how many lines of level Info or above were dropped because the queue was full
	running bool
}

func (q *queue) put(l line) {
	q.mu.Lock()
	defer q.mu.Unlock()

	debug := l.record.Level < slog.LevelInfo
	switch {
	case debug && len(q.lines) >= limitDebug:
		return
	case len(q.lines) >= limit:
		q.dropped++
		return
	}

	q.lines = append(q.lines, l)
	if !q.running {
		q.running = true
		q.start(q.run)
	}
}

// run writes lines until the queue is empty.
func (q *queue) run() {
	for {
		q.mu.Lock()
		lines, dropped := q.lines, q.dropped
		q.lines, q.dropped, q.running = nil, 0, len(q.lines) > 0
		q.mu.Unlock()
		if len(lines) == 0 {
			return
		}

		if dropped > 0 {
			r := slog.NewRecord(time.Now(), slog.LevelWarn, "log lines were dropped because the handler is too slow", 0)
			r.AddAttrs(slog.Int("lines", dropped))
			lines = append(lines, line{lines[0].to, r})
		}

		for _, l := range lines {
			if p := l.write(); p != nil {
				q.reported.Do(func() { l.report(p) })
			}
		}
	}
}

// write passes a line to the user's handler. A panic must cost only that line: if it ended run, the queue would count
// as running forever, and no later line would be written.
func (l line) write() (panicked *async.PanicError) {
	defer func() {
		if p := recover(); p != nil {
			panicked = async.Panicked("the log's handler", p)
		}
	}()

	if ctx := context.Background(); l.to.Enabled(ctx, l.record.Level) {
		_ = l.to.Handle(ctx, l.record) // as log/slog does
	}
	return nil
}

// report logs that the handler has panicked for this line. If it panics again, only standard error is left.
func (l line) report(p *async.PanicError) {
	r := slog.NewRecord(time.Now(), slog.LevelError, "a log line was lost because the handler panicked", 0)
	r.Add("line", l.record.Message, "panic", p.Value, "stack", string(p.Stack),
		"hint", "fix the handler; its later panics aren't reported")
	if (line{l.to, r}).write() != nil {
		_ = slog.NewTextHandler(os.Stderr, nil).Handle(context.Background(), r)
	}
}
