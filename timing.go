package cluster

import (
	"context"
	"math/rand/v2"
	"time"
)

const (
	backoffMin = 100 * time.Millisecond
	backoffMax = 30 * time.Second
)

// backoff returns how long to wait after so many failures in a row: 100 ms after the first,
// doubled with each further one, up to 30 s. A random part of up to a half is taken off, so
// that nodes that failed together don't try again together.
func backoff(failures int) time.Duration {
	doublings := min(max(failures-1, 0), 16) // enough for backoffMax, and too few to overflow
	ceiling := min(backoffMin<<doublings, backoffMax)
	return ceiling - rand.N(ceiling/2)
}

// after calls f on a goroutine of its own after d, unless stop is called before. stop
// waits for f if that has begun, and must be called once.
func after(d time.Duration, f func()) (stop func()) {
	done := make(chan struct{})
	timer := time.AfterFunc(d, func() {
		defer close(done)
		f()
	})
	return func() {
		if !timer.Stop() {
			<-done
		}
	}
}

// sleep waits for d, or until there is a value on wake. It returns false if ctx is
// done.
func sleep(ctx context.Context, d time.Duration, wake <-chan struct{}) bool {
	if d <= 0 {
		return ctx.Err() == nil
	}
	select {
	case <-time.After(d):
	case <-wake:
	case <-ctx.Done():
	}
	return ctx.Err() == nil
}
