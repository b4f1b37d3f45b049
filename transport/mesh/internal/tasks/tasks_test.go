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
