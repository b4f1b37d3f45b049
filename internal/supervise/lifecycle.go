package supervise

import (
	"context"
	"log/slog"
	"sync"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/logs"
)

// This file has what all parts of a supervisor share: its start and its stop, the calls that the stop waits
// for, and a log that never blocks.

// logTimeout is how long LogNow waits for the logger's handler, which may be stuck.
const logTimeout = time.Second

// A Lifecycle lasts from the making of a supervisor to the end of its stop. Its methods may be called from any
// goroutine.
type Lifecycle struct {
	// Calls runs user code, so that the stop can wait for it, and name what is stuck.
	Calls async.Group
	// Log only queues its lines, so it may be used under a lock.
	Log *logs.Logger

	direct *slog.Logger    // the program's logger, which may block
	ctx    context.Context //nolint:containedctx // done once the stop begins
	cancel context.CancelFunc
	ended  chan struct{}
	err    error // the stop's result; set before ended is closed

	mu      sync.Mutex
	started bool
}

// NewLifecycle begins a lifecycle that writes to the program's logger.
func NewLifecycle(log *slog.Logger) *Lifecycle {
	l := &Lifecycle{direct: log, ended: make(chan struct{})}
	l.ctx, l.cancel = context.WithCancel(context.Background())
	l.Log = logs.WithLimits(logs.Queued(log, func(write func()) { l.write(write, func(error) {}) }))
	return l
}

// MarkStarted notes that the supervisor starts, and reports whether this is the first call. Only the supervisor calls it.
func (l *Lifecycle) MarkStarted() (first bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	first = !l.started
	l.started = true
	return first
}

// BeforeStart calls f, and keeps the supervisor from starting until f has returned. If the supervisor has started or is
// stopping, BeforeStart only reports false. f runs under a lock, so it must not be user code.
func (l *Lifecycle) BeforeStart(f func()) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.started || l.Stopping() {
		return false
	}
	f()
	return true
}

// Context is done once the stop begins.
func (l *Lifecycle) Context() context.Context { return l.ctx }

// Stopping reports whether the stop has begun. It may also have ended.
func (l *Lifecycle) Stopping() bool { return l.ctx.Err() != nil }

// BeginStop makes the node leave the cluster, and doesn't wait.
func (l *Lifecycle) BeginStop() { l.cancel() }

// Stop makes the node leave the cluster, waits until it has stopped, and returns what has failed on the way.
func (l *Lifecycle) Stop() error {
	l.cancel()
	<-l.ended
	return l.err
}

// MarkEnded sets the result of the stop. Only the supervisor calls it, as its last step.
func (l *Lifecycle) MarkEnded(err error) {
	l.err = err
	close(l.ended)
}

// Ended returns a channel that is closed when the stop has ended.
func (l *Lifecycle) Ended() <-chan struct{} { return l.ended }

// LogNow waits until the line has been written. A queued line would be lost if the process exited next.
func (l *Lifecycle) LogNow(level slog.Level, msg string, args ...any) {
	written := make(chan struct{})
	line := func() {
		l.direct.Log(context.Background(), level, msg, args...) //nolint:sloglint // the callers have constants
	}
	l.write(line, func(error) { close(written) })

	select {
	case <-written:
	case <-time.After(logTimeout):
	}
}

func (l *Lifecycle) write(lines func(), done func(error)) {
	l.Calls.Start("the logger's handler", func() error { lines(); return nil }, done)
}
