package supervise

import (
	"context"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/members"
)

// Run is the supervisor's loop. Each step takes one snapshot of the connections and decides everything about this node
// from it. With a snapshot for each decision, a node could join because it has met its peers, and then become ready as
// if it were alone.
//
// Run returns when ctx is canceled. It begins before Start, because a program may already call SetReady, and it must
// keep running during shutdown until the node has handed off its work.
func (ts *Topologies) Run(ctx context.Context, m *members.Manager) {
	defer m.Close()
	for ctx.Err() == nil {
		// Whatever a finished sync has revealed must be in the snapshot, so its result is taken first.
		m.BeginStep()

		// The planner decides whether this node has joined or been removed, and whom to dial.
		step := ts.planMembers(ctx)

		// The manager decides on readiness, the majority, and the election, and tells the peers.
		next := m.Step(ctx, step.snapshot, *ts.self.Load())

		// The dials come last. A removed node's own transport refuses them until the node has announced that it's back.
		step.act()

		m.Pause(ctx)
		step.wait(ctx, ts.wake, m.Woken(), next)
	}
}

// planMembers takes a snapshot of the members and steps the transport's planner with it. Before Start, and with only
// custom connections, there's no such planner to step.
func (ts *Topologies) planMembers(loop context.Context) step {
	ts.mu.Lock()
	ctx := ts.ctx
	ts.mu.Unlock()

	if ctx == nil || ts.main == nil {
		return step{snapshot: ts.Snapshot(), act: func() {}}
	}
	if ts.main.connector.Capabilities().RunsWork {
		ctx = loop // during shutdown, the node keeps dialing until it has handed off its work
	}
	return ts.main.plan(ctx)
}

// wait returns when the next step is due. The planner is woken through changed, but only after the step's pause. The
// manager is woken through urgent or at deadline, which don't wait for that pause, because a lease may be ending.
func (s step) wait(ctx context.Context, changed, urgent <-chan struct{}, deadline time.Time) {
	select {
	case <-time.After(s.pause):
	case <-urgent:
		return
	case <-async.At(deadline):
		return
	case <-ctx.Done():
	}

	select {
	case <-changed:
	case <-urgent:
	case <-async.At(async.Earlier(s.Next, deadline)):
	case <-ctx.Done():
	}
}
