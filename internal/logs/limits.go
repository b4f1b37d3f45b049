package logs

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"
)

// This file limits the rate of repeated log lines.
//
// Unauthenticated clients can trigger some lines at will, from many addresses. Each message has its own limit, so that
// a flood of one message hides no other.

const (
	interval = 10 * time.Minute
	maxKeys  = 256 // how many different keys are remembered for each message
)

// A Logger is a slog.Logger with limits. Its methods may be called from any goroutine.
type Logger struct {
	*slog.Logger

	mu   sync.Mutex
	seen map[string]map[string]entry // what has been logged, by message and then by key
}

type entry struct {
	logged  time.Time
	skipped int
}

// WithLimits returns a logger that writes to another, which must not block.
func WithLimits(to *slog.Logger) *Logger {
	return &Logger{Logger: to, seen: map[string]map[string]entry{}}
}

// Limited logs a line at most every ten minutes for each message and key. The attribute
// "repeated" counts the lines that were left out, if any.
func (l *Logger) Limited(level slog.Level, msg, key string, args ...any) {
	l.log(time.Now(), level, msg, key, args)
}

// Once logs a warning once for each message and key.
func (l *Logger) Once(msg, key string, args ...any) {
	l.log(time.Time{}, slog.LevelWarn, msg, key, args)
}

func (l *Logger) log(now time.Time, level slog.Level, msg, key string, args []any) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.seen[msg] == nil {
		l.seen[msg] = map[string]entry{}
	}
	seen := l.seen[msg]
	last, known := seen[key]
	if known && now.Sub(last.logged) < interval {
		seen[key] = entry{last.logged, last.skipped + 1}
		return
	}
	maps.DeleteFunc(seen, func(_ string, e entry) bool { return len(seen) >= maxKeys && now.Sub(e.logged) >= interval })
	if len(seen) < maxKeys {
		seen[key] = entry{logged: now}
		if last.skipped > 0 {
			end := len(args)
			if end >= 2 && args[end-2] == "hint" { // the hint stays last
				end -= 2
			}
			args = slices.Concat(args[:end], []any{"repeated", last.skipped}, args[end:])
		}
		l.Log(context.Background(), level, msg, args...) //nolint:sloglint // the callers have constants
	}
}
