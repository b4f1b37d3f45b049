package async

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/internal/errtext"
)

// This file tracks calls of user code, so that a shutdown can name those that haven't returned:
//
//	var c Group
//	c.Start("Connect(a:1)", connect, func(err error) { … })
//	if !c.Wait(timeout) {
//		return errors.New(c.Stuck())
//	}

// A Group counts goroutines, so that a stop can wait for them. User code is counted under a name, by which the stop
// reports it if it doesn't return. The zero value works, and all methods may be called from any goroutine.
//
// Unlike a sync.WaitGroup, a Group can be waited for with a timeout, and a goroutine may start during and after the wait.
type Group struct {
	ended Signal
	own   atomic.Int64 // counts the library's own goroutines; there may be one for each request, so it needs no lock

	mu    sync.Mutex
	named map[string]running
}

type running struct {
	count int
	since time.Time // when count last changed; each of the calls has run for at least that long
}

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
	if g.named == nil {
		g.named = map[string]running{}
	}
	if count := g.named[name].count + n; count != 0 {
		g.named[name] = running{count, time.Now()}
		return
	}
	delete(g.named, name)
	g.ended.Broadcast()
}

// Go runs the library's own code on a new goroutine.
func (g *Group) Go(f func()) { g.GoNamed("", f) }

// GoNamed runs user code on a new goroutine.
func (g *Group) GoNamed(name string, f func()) {
	g.Add(name, 1)
	go func() {
		defer g.Add(name, -1)
		f()
	}()
}

// Start runs f on a new goroutine and passes its error to ended. A panic becomes a
// [PanicError]. A call of runtime.Goexit is an error too.
func (g *Group) Start(what string, f func() error, ended func(error)) {
	g.GoNamed(what, func() {
		err := fmt.Errorf("%s ended its goroutine instead of returning, as runtime.Goexit and t.FailNow do", what)
		defer func() {
			if p := recover(); p != nil {
				err = Panicked(what, p)
			}
			ended(err)
		}()
		err = errtext.Safe(f())
	})
}

// Do runs f on a new goroutine, waits for it, and returns its error. A panic or runtime.Goexit in f becomes an error.
func (g *Group) Do(what string, f func() error) error {
	result := make(chan error, 1)
	g.Start(what, f, func(err error) { result <- err })
	return <-result
}

// Call is like [Group.Do]. But if ctx is done first, Call returns the cause, and f keeps running.
func (g *Group) Call(ctx context.Context, name string, f func() error) error {
	result := make(chan error, 1)
	g.Start(name, f, func(err error) { result <- err })
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Wait waits until nothing is running, and reports whether that happened within the timeout.
func (g *Group) Wait(timeout time.Duration) bool {
	isIdle := func() bool {
		g.mu.Lock()
		defer g.mu.Unlock()
		return len(g.named) == 0 && g.own.Load() == 0
	}

	// The time is counted in steps, so that a pause of this process uses up only one of them.
	const step = 100 * time.Millisecond
	idle := isIdle()
	for left := timeout; left > 0 && !idle; left -= step {
		idle = g.ended.Within(context.Background(), min(left, step), isIdle)
	}
	return idle
}

// Names returns the names of the user code that has not returned, sorted.
func (g *Group) Names() []string {
	g.mu.Lock()
	defer g.mu.Unlock()
	return slices.Sorted(maps.Keys(g.named))
}

// Stuck names the user code that has not returned, and says for how long.
func (g *Group) Stuck() string {
	g.mu.Lock()
	defer g.mu.Unlock()
	var all []string
	for name, r := range g.named {
		all = append(all, fmt.Sprintf("%s has not returned for %s", name, time.Since(r.since).Round(time.Millisecond)))
	}
	slices.Sort(all)
	return strings.Join(all, "; ")
}
