package tasks

import (
	"context"
	"runtime"
)

// batchSize is how many of a group's tasks may wait for a processor before they call Run.
const batchSize = 32

// awaitTurn lets a node start its tasks in batches. It fails if ctx ends first.
//
// Suppose that a node gets 30,000 tasks, whose logins each need 2 ms of CPU time. Go's scheduler has no priorities, so
// if all tasks were runnable at once, the next heartbeat would wait behind them for a minute. The peers would give up on
// the node, and start its tasks again. Instead, only one batch is runnable. Each of its tasks goes to the end of the
// scheduler's queue once, and only then makes room for another. No timer is involved, so an idle node loses no time.
func (r *runner[C]) awaitTurn(ctx context.Context) error {
	select {
	case r.batch <- struct{}{}:
		runtime.Gosched()
		<-r.batch
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}
