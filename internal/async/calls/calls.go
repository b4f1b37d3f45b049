// Package calls has what the library needs to call user code safely. It recovers panics, keeps calls from overlapping,
// and removes secrets from their errors. It also tracks calls, so that a shutdown can name those that haven't returned:
//
//	var c calls.Calls
//	c.Start("Connect(a:1)", connect, func(err error) { … })
//	c.Wait()
package calls

import (
	"fmt"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
)

// Calls tracks running calls and goroutines. The zero value works. All methods may be called
// from any goroutine. Unlike with a sync.WaitGroup, a call may start just as Wait returns, because
// an HTTP handler can still log then.
type Calls struct {
	goroutines atomic.Int64
	idle       async.Signal // wakes Wait when the last goroutine has ended

	mu      sync.Mutex
	running map[*call]bool
}

type call struct {
	what  string
	began time.Time
}

// Go runs f on a new goroutine. f must call Begin before it calls user code.
func (c *Calls) Go(f func()) {
	c.goroutines.Add(1)
	go func() {
		defer func() {
			if c.goroutines.Add(-1) == 0 {
				c.idle.Broadcast()
			}
		}()
		f()
	}()
}

// Start runs f on a new goroutine and passes its error to ended. A panic becomes a
// [PanicError]. A call of runtime.Goexit is an error too.
func (c *Calls) Start(what string, f func() error, ended func(error)) {
	c.Go(func() {
		defer c.Begin(what)()
		err := fmt.Errorf("%s ended its goroutine instead of returning, as runtime.Goexit and t.FailNow do", what)
		defer func() {
			if p := recover(); p != nil {
				err = &PanicError{fmt.Sprintf("%s panicked: %v", what, p), fmt.Sprint(p), debug.Stack()}
			}
			ended(err)
		}()
		err = Safe(f())
	})
}

// Do runs f on a new goroutine, waits for it, and returns its error. A panic or runtime.Goexit in f becomes an error.
func (c *Calls) Do(what string, f func() error) error {
	result := make(chan error, 1)
	c.Start(what, f, func(err error) { result <- err })
	return <-result
}

// Begin records the start of a call on the caller's goroutine. Call end when it has returned.
func (c *Calls) Begin(what string) (end func()) {
	x := &call{what, time.Now()}
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.running == nil {
		c.running = map[*call]bool{}
	}
	c.running[x] = true
	return func() {
		c.mu.Lock()
		defer c.mu.Unlock()
		delete(c.running, x)
	}
}

// Wait returns when all goroutines have ended.
func (c *Calls) Wait() {
	for idle := c.idle.Wait(); c.goroutines.Load() > 0; idle = c.idle.Wait() {
		<-idle
	}
}

// Stuck names the calls that have not returned, and for how long.
func (c *Calls) Stuck() string {
	c.mu.Lock()
	defer c.mu.Unlock()
	var all []string
	for x := range c.running {
		all = append(all, fmt.Sprintf("%s has not returned for %s", x.what, time.Since(x.began).Round(time.Millisecond)))
	}
	slices.Sort(all)
	return strings.Join(all, "; ")
}

// A PanicError is a panic of user code.
type PanicError struct {
	Text  string
	Value string // the argument of panic, as text
	Stack []byte
}

func (e *PanicError) Error() string { return e.Text }
