// Package signal wakes goroutines that wait for a change.
//
//	for {
//		changed := s.Wait() // before the check
//		if ready() {
//			return
//		}
//		<-changed
//	}
package signal

import (
	"context"
	"sync"
)

// A Signal wakes goroutines after a change. Its zero value works, and its
// methods may be called from any goroutine and never block.
type Signal struct {
	mu sync.Mutex
	ch chan struct{}
}

// Wait returns a channel that is closed by the next Ring. Call it before
// checking the condition.
func (s *Signal) Wait() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ch == nil {
		s.ch = make(chan struct{})
	}
	return s.ch
}

// Ring wakes all waiting goroutines.
func (s *Signal) Ring() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ch != nil {
		close(s.ch)
		s.ch = nil
	}
}

// Tokens tells subscribers that something has changed, without saying what. Its zero
// value works, and its methods may be called from any goroutine and never block.
type Tokens struct {
	mu          sync.Mutex
	subscribers map[chan struct{}]bool
}

// Subscribe returns a channel that receives a token after each Send. Unread tokens
// are merged. The channel receives them until ctx is done and is never closed.
func (t *Tokens) Subscribe(ctx context.Context) <-chan struct{} {
	ch := make(chan struct{}, 1)
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.subscribers == nil {
		t.subscribers = map[chan struct{}]bool{}
	}
	t.subscribers[ch] = true
	context.AfterFunc(ctx, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.subscribers, ch)
	})
	return ch
}

// Send gives a token to each subscriber that has none.
func (t *Tokens) Send() {
	t.mu.Lock()
	defer t.mu.Unlock()
	for ch := range t.subscribers {
		select {
		case ch <- struct{}{}:
		default:
		}
	}
}

// Listeners are the callers of a transport's Monitor. The zero value works, and its methods may be
// called from any goroutine.
type Listeners struct {
	mu  sync.Mutex
	all map[*func()]bool
}

// Add calls f now and in each Notify, until remove has returned. f must not block.
func (l *Listeners) Add(f func()) (remove func()) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.all == nil {
		l.all = map[*func()]bool{}
	}
	l.all[&f] = true
	f()

	return func() {
		l.mu.Lock()
		defer l.mu.Unlock()
		delete(l.all, &f)
	}
}

// Notify calls each listener.
func (l *Listeners) Notify() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for f := range l.all {
		(*f)()
	}
}
