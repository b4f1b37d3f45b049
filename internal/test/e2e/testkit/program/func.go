//go:build linux

package program

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"os/exec"
	"sync"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/testkit/child"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// A Func is a program that runs a function of the test. The function reports its state as an R, with [child.Report].
type Func[R any] struct {
	*Program

	stdin    io.Closer
	unread   []byte // the start of a report; a kill can cut one off
	reported async.Signal

	mu     sync.Mutex
	latest R
}

// StartFunc is [Start] for a command that runs the test's own executable. It passes config to the function that [Main]
// has got. The program is stopped when the test ends.
func StartFunc[R any](tb testing.TB, name string, cmd *exec.Cmd, config any) *Func[R] {
	tb.Helper()
	f := &Func[R]{stdin: testutil.MustGet(cmd.StdinPipe())}
	cmd.Env, cmd.Stdout = append(cmd.Environ(), child.Env(role(config), config)...), reports[R]{tb, f}
	f.Program = Start(tb, name, cmd)
	tb.Cleanup(f.Stop)
	return f
}

// reports is the standard output of a Func.
type reports[R any] struct {
	tb testing.TB
	f  *Func[R]
}

func (w reports[R]) Write(b []byte) (int, error) {
	lines := bytes.Split(append(w.f.unread, b...), []byte("\n"))
	w.f.unread = lines[len(lines)-1]
	for _, line := range lines[:len(lines)-1] {
		var report R
		if err := json.Unmarshal(line, &report); err != nil {
			w.tb.Errorf("reading the report %q: %v", line, err)
		}
		w.f.mu.Lock()
		w.f.latest = report
		w.f.mu.Unlock()
		w.f.reported.Broadcast()
	}
	return len(b), nil
}

// Report returns the latest report, or the zero value if there is none yet.
func (f *Func[R]) Report() R {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.latest
}

// NextReport waits for another report, and returns it.
func (f *Func[R]) NextReport() R {
	<-f.reported.Next()
	return f.Report()
}

// Await returns the first report that meets the condition. It fails the test if there is none before the deadline.
func (f *Func[R]) Await(deadline time.Time, want string, met func(R) bool) (r R) {
	f.tb.Helper()
	if !f.reported.Within(context.Background(), time.Until(deadline), func() bool { r = f.Report(); return met(r) }) {
		f.tb.Fatalf("%s reports %+v; want %s", f.name, r, want)
	}
	return r
}

// Stop ends the function's context, and waits for the program to exit with status 0. It may be called again, and
// after Kill.
func (f *Func[R]) Stop() {
	f.tb.Helper()
	if f.cmd.ProcessState == nil {
		_ = f.stdin.Close()
		f.wait(10 * time.Second)
	}
}
