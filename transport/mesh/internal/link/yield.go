package link

import (
	"runtime"
	"time"
)

// This file is an optimization, and can be deleted without harm to anything but speed. Two plainer rules were
// measured. Never yielding loses a fifth of BenchmarkRequests/1-caller in internal/test/bench. Always yielding
// doubles the time of a request on a node whose processors are busy.

// yield is called when a frame arrives. It has the runtime wake a second thread early, which shortens
// the handoff to a handler or a caller. A yield that takes long shows that the processors are busy. The reader
// then doesn't yield for a hundred times as long, so slow yields cost at most a hundredth of its time.
func (r *reader) yield() {
	if began := time.Now(); began.After(r.yieldAfter) {
		runtime.Gosched()
		if took := time.Since(began); took > 200*time.Microsecond {
			r.yieldAfter = began.Add(100 * took)
		}
	}
}
