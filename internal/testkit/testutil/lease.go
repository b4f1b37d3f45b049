package testutil

import (
	"context"
	"sync"
)

// A Lease is a store in memory for cluster.WithLease. The zero value works.
type Lease struct {
	mu   sync.Mutex
	text string
	err  error
}

// Fail makes all later calls of Swap return err. Nil repairs the store.
func (l *Lease) Fail(err error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.err = err
}

// Swap implements strategy.Lease for one cluster.
func (l *Lease) Swap(_ context.Context, _, old, next string) (string, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.err != nil {
		return "", l.err
	}
	if l.text == old {
		l.text = next
	}
	return l.text, nil
}
