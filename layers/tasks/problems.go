package tasks

import (
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"
)

// An outage fails all tasks together, and a line for each would bury the rest of the log. So the log names only the
// first few tasks that have a problem, and counts the others.

const (
	maxNamed       = 3
	maxPanics      = 10               // how many different panics are logged, whichever tasks have them
	namingInterval = 10 * time.Minute // after that, the log names tasks again
)

// problems remembers which tasks recently had each problem. Its zero value works.
type problems struct {
	mu        sync.Mutex
	byMessage map[string]*problem
}

type problem struct {
	since    time.Time
	named    map[string]bool // by the task's ID; false if the task is only counted
	panics   map[string]bool // the sites of the panics that the log has shown
	reported int             // the count that the log last showed
}

// add notes that a task has a problem, and reports whether the log should name the task. panicSite is empty unless the
// task panicked. A new panic is logged even if many tasks have another, because only the log has its stack.
func (ps *problems) add(msg, id, panicSite string) (named bool) {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	if ps.byMessage == nil {
		ps.byMessage = map[string]*problem{}
	}

	p := ps.byMessage[msg]
	if p == nil {
		p = &problem{since: time.Now(), named: map[string]bool{}, panics: map[string]bool{}}
		ps.byMessage[msg] = p
	}
	if _, known := p.named[id]; !known {
		p.named[id] = len(p.named) < maxNamed
	}
	if panicSite != "" && !p.panics[panicSite] && len(p.panics) < maxPanics {
		p.panics[panicSite] = true
		return true
	}
	return p.named[id]
}

// takeCounts returns how many tasks have each problem that the log can't name all tasks for. It returns a count again
// only once it has doubled, or in the next namingInterval.
func (ps *problems) takeCounts() map[string]int {
	ps.mu.Lock()
	defer ps.mu.Unlock()
	counts := map[string]int{}
	for msg, p := range ps.byMessage {
		if n := len(p.named); n > maxNamed && n >= 2*p.reported {
			counts[msg], p.reported = n, n
		}
		if time.Since(p.since) >= namingInterval {
			delete(ps.byMessage, msg)
		}
	}
	return counts
}

// logProblem logs a task's problem. If too many tasks have it, the line is logged only at DEBUG.
func (r *runner[C]) logProblem(level slog.Level, msg, id, panicSite string, args ...any) {
	args = append([]any{"id", id}, args...)
	switch {
	case r.problems.add(msg, id, panicSite):
		r.log(level, msg, id+"/"+panicSite, args...)
	case !r.logIsClosed():
		r.core.Lifecycle.Log.Debug(msg, append([]any{"group", r.Name}, args...)...) //nolint:sloglint // the callers have constants
	}
}

// logUnnamed logs a count for the tasks that logProblem didn't name.
func (r *runner[C]) logUnnamed() {
	counts := r.problems.takeCounts()
	for _, msg := range slices.Sorted(maps.Keys(counts)) {
		r.core.Lifecycle.Log.Warn("many tasks have the same problem", "group", r.Name, "problem", msg, "tasks", counts[msg])
	}
}
