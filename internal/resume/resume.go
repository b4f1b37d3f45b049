// Package resume lets a strategy.Poller continue where its previous run has stopped.
//
// Apply restarts a Poller even if it hasn't changed, because functions can't be compared. Without
// this package, frequent reloads would keep it from ever confirming an empty answer, and from
// allowing for a slow source.
package resume

import (
	"context"
	"sync"
	"time"
)

// Progress is what a Poller has learned from its lookups. The zero value is that of a new one.
type Progress struct {
	Took      time.Duration // by the last lookup
	Empty     int           // empty answers in a row
	ConfirmAt time.Time     // when the next lookup may confirm them
}

// A Store holds the progress of one topology's Poller. The zero value works.
type Store struct {
	mu       sync.Mutex
	progress Progress
}

// Load returns what was saved last.
func (s *Store) Load() Progress {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.progress
}

// Save replaces the progress.
func (s *Store) Save(p Progress) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.progress = p
}

type key struct{}

// With returns a context that carries a store, or none if s is nil.
func With(ctx context.Context, s *Store) context.Context { return context.WithValue(ctx, key{}, s) }

// From returns the store of a context, or a new one if it has none.
func From(ctx context.Context) *Store {
	if s, _ := ctx.Value(key{}).(*Store); s != nil {
		return s
	}
	return new(Store)
}
