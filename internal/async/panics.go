package async

import (
	"errors"
	"fmt"
	"log/slog"
	"runtime"
	"runtime/debug"
	"strings"
	"sync/atomic"

	"github.com/libcluster-go/cluster/internal/errtext"
)

// A PanicError is a panic of user code.
type PanicError struct {
	Text  string
	Value string // the argument of panic, as text
	Stack []byte

	// Site is the file and line that panicked. That identifies a bug better than the text does, because all nil
	// dereferences have the same text, while an index that's out of range may have a new one every time. The callers
	// don't count, because one line can be reached in many ways.
	Site string
}

// Panicked returns the error for a panic that the calling goroutine has just recovered from.
func Panicked(what string, p any) *PanicError {
	if err, ok := p.(error); ok {
		p = errtext.Safe(err)
	}
	value := errtext.Redact(fmt.Sprint(p)) // the text of a panic reaches the status page too
	return &PanicError{Text: what + " panicked: " + value, Value: value, Stack: debug.Stack(), Site: panicSite()}
}

func (e *PanicError) Error() string { return e.Text }

// panicSite returns the first line outside the runtime that led to the calling goroutine's panic. If a deferred
// function recovered and panicked again, it returns that of the original panic, which is deeper in the stack.
func panicSite() (site string) {
	callers := make([]uintptr, 256)
	frames := runtime.CallersFrames(callers[:runtime.Callers(0, callers)])
	for isNext, more := false, true; more; {
		var f runtime.Frame
		f, more = frames.Next()
		inRuntime := strings.HasPrefix(f.Function, "runtime.") || strings.HasPrefix(f.Function, "internal/runtime/")
		switch {
		case f.Function == "runtime.gopanic":
			isNext = true
		case isNext && !inRuntime:
			site, isNext = fmt.Sprint(f.File, ":", f.Line), false
		}
	}
	return site
}

// A PanicLog logs the panics of one function with their stacks, but not their repetitions. The zero value works.
type PanicLog struct{ lastSite atomic.Value }

// Log logs err if it is a panic, unless the previous one came from the same line.
func (l *PanicLog) Log(log *slog.Logger, err error) {
	if p, ok := errors.AsType[*PanicError](err); ok && l.lastSite.Swap(p.Site) != p.Site {
		log.Error("recovered from a panic", "error", p.Text, "stack", string(p.Stack))
	}
}
