package tasks

import (
	"context"
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"
)

func TestWaitReturnsBusyTasks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, stop := context.WithTimeout(t.Context(), time.Second)
		defer stop()
		g := New()
		err := g.Call(ctx, "slow", func() error { time.Sleep(time.Minute); return nil })
		if busy := g.Wait(time.Second); !errors.Is(err, context.DeadlineExceeded) || !slices.Equal(busy, []string{"slow"}) {
			t.Errorf("Call = %v and Wait = %q, want DeadlineExceeded and slow", err, busy)
		}
		if began := time.Now(); len(g.Wait(time.Hour)) > 0 || time.Since(began) > time.Minute {
			t.Error("Wait didn't return when the last goroutine ended")
		}
	})
}

// Virtual time can't pause a process, so the test stalls Wait by holding the group's lock.
func TestWaitDoesNotBlameATaskForAPause(t *testing.T) {
	const timeout = time.Second
	g := New()
	g.GoNamed("healthy", func() {
		time.Sleep(20 * time.Millisecond)
		g.mu.Lock()
		g.ended.Broadcast()
		time.Sleep(timeout)
		g.mu.Unlock()
		time.Sleep(20 * time.Millisecond)
	})
	if busy := g.Wait(timeout); len(busy) > 0 {
		t.Errorf("Wait blames %q", busy)
	}
}
