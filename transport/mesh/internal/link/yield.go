package link

import (
	"runtime"
	"time"
)

// This file is an optimisation; internal/bench/README.md says what it gains.

// yieldIfIdle lets the goroutine that the reader has just woken run on this thread, instead of
// waiting for another thread to wake up. waited is how long the reader had waited for the frame. If
// it didn't wait, more frames are probably there, and on a busy processor it would fall behind.
func yieldIfIdle(waited time.Duration) {
	if waited > 15*time.Microsecond {
		runtime.Gosched()
	}
}
