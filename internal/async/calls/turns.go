package calls

import (
	"context"
	"fmt"
	"sync"
)

// Turns keeps calls with the same key from overlapping. The zero value works.
type Turns struct {
	mu   sync.Mutex
	busy map[string]chan struct{} // closed when the call has returned
}

// Do calls f once no other call with this key is under way. It fails if ctx ends first.
func (t *Turns) Do(ctx context.Context, key string, f func() error) error {
	for {
		previous := t.take(key)
		if previous == nil {
			break
		}
		select {
		case <-previous:
		case <-ctx.Done():
			return fmt.Errorf("an earlier call for %s has not returned: %w", key, context.Cause(ctx))
		}
	}

	defer t.release(key)
	return f()
}

// take takes the turn and returns nil, or returns the channel of the call that has it.
func (t *Turns) take(key string) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()
	if done, busy := t.busy[key]; busy {
		return done
	}

	if t.busy == nil {
		t.busy = map[string]chan struct{}{}
	}
	t.busy[key] = make(chan struct{})
	return nil
}

func (t *Turns) release(key string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	close(t.busy[key])
	delete(t.busy, key)
}
