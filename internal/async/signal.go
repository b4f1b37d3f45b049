package async

import (
	"sync"
)

// A Signal wakes goroutines that wait for a change.
//
//	for {
//		changed := s.Wait() // before the check
//		if ready() {
//			return
//		}
//		<-changed
//	}
//
// Its zero value works, and its
// methods may be called from any goroutine and never block.
type Signal struct {
	mu sync.Mutex
	ch chan struct{}
}

// Wait returns a channel that is closed by the next Broadcast. Call it before
// checking the condition.
func (s *Signal) Wait() <-chan struct{} {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ch == nil {
		s.ch = make(chan struct{})
	}
	return s.ch
}

// Broadcast wakes all waiting goroutines.
func (s *Signal) Broadcast() {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ch != nil {
		close(s.ch)
		s.ch = nil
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
