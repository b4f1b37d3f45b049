package link

import (
	"runtime"
	"time"
)

// This file is an optimisation. It gains about a fifth with one request in flight.

// yield is called when a frame arrives. It has the runtime wake a second thread early, which shortens
// the handover to a handler or a caller. On a busy processor it would only delay the reader, so a
// slow yield turns it off for a while.
func (r *reader) yield() {
	if began := time.Now(); began.After(r.yieldAfter) {
		runtime.Gosched()
		if took := time.Since(began); took > 200*time.Microsecond {
			r.yieldAfter = began.Add(100 * took)
		}
	}
}
