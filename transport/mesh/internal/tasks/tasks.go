// Package tasks runs the goroutines of a mesh, so that Close can wait for them and name the
// user code that doesn't return.
//
// Unlike a sync.WaitGroup, a [Group] can be waited for with a deadline, and goroutines may
// start at any time, also during and after the wait.
package tasks

import (
	"context"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
)

// A Group counts what is running. Its methods may be called from any goroutine.
type Group struct {
	ended async.Signal
	// counts the goroutines that run the mesh's own code; there may be one for each request, so it needs no lock
	own atomic.Int64

	mu      sync.Mutex
	running map[string]int // counts the goroutines that run user code, by the name that a stuck one is reported under
}

// New returns an empty group.
func New() *Group { return &Group{running: map[string]int{}} }

// Add counts n calls as started, or as finished if n is negative. name is set only for user code.
func (g *Group) Add(name string, n int) {
	if name == "" {
		if g.own.Add(int64(n)) == 0 {
			g.ended.Broadcast()
		}
		return
	}

	g.mu.Lock()
	defer g.mu.Unlock()
	g.running[name] += n
	if g.running[name] == 0 {
		delete(g.running, name)
		g.ended.Broadcast()
	}
}

// Go runs the mesh's own code on a new goroutine.
func (g *Group) Go(f func()) { g.GoNamed("", f) }

// GoNamed runs user code on a new goroutine.
func (g *Group) GoNamed(name string, f func()) {
	g.Add(name, 1)
	go func() {
		defer g.Add(name, -1)
		f()
	}()
}

// Call runs user code and returns its error. If ctx is done first, Call returns the cause,
// and f keeps running.
func (g *Group) Call(ctx context.Context, name string, f func() error) error {
	result := make(chan error, 1)
	g.GoNamed(name, func() { result <- f() })
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Wait waits until nothing is running. After the timeout, it returns the names of the user code
// that is still running.
func (g *Group) Wait(timeout time.Duration) (busy []string) {
	isIdle := func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		busy = slices.Sorted(maps.Keys(g.running))
		return len(busy) == 0 && g.own.Load() == 0
	}

	// The time is counted in steps, so that a pause of this process uses up only one of them.
	const step = 100 * time.Millisecond
	idle := isIdle()
	for left := timeout; left > 0 && !idle; left -= step {
		idle = Await(context.Background(), &g.ended, min(left, step), isIdle)
	}
	if !idle && len(busy) == 0 {
		return []string{"a callback of Config.TLS, Config.DialContext, the listener of Config.Listen, or the mesh itself"}
	}
	return busy
}

// Await calls ready now and after each broadcast of changed. It reports whether ready returned true before the timeout
// passed or ctx was done.
func Await(ctx context.Context, changed *async.Signal, timeout time.Duration, ready func() bool) bool {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	for rung := changed.Wait(); !ready(); rung = changed.Wait() {
		select {
		case <-rung:
		case <-ctx.Done():
			return false
		}
	}
	return true
}
