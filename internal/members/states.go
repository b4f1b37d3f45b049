package members

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/transport"
)

// This file has the states of this node:
//
//	joining ──Joined and MarkReady──▶ ready ──Drain or stop──▶ stopping
//	   └─────────────────────Drain or stop────────────────────────▲

// leaveTime is how long a stop without Drain waits for the singletons.
const leaveTime = 5 * time.Second

// ErrStopping means that the node won't become ready, because it is stopping.
var ErrStopping = errors.New("this node is stopping")

// Joined notes that the node has joined the cluster.
func (t *Tracker) Joined() { t.fulfil(&t.joined) }

// MarkReady notes that the program is ready for work.
func (t *Tracker) MarkReady() { t.fulfil(&t.permitted) }

// fulfil sets one of the two conditions for becoming ready. The second one fixes the identity.
func (t *Tracker) fulfil(condition *atomic.Bool) {
	condition.Store(true)

	// A call that changes nothing doesn't take mu, because it may come from Announce.
	view := t.View()
	if !t.joined.Load() || !t.permitted.Load() || view.Self().State != transport.NotReady {
		return
	}

	t.mu.Lock()
	defer t.mu.Unlock()
	if t.announced.State == transport.NotReady {
		t.announced.Identity = view.chooseIdentity()
		t.setState(transport.Ready)
	}
}

// setState announces a state. The caller holds mu, unless nothing runs yet.
func (t *Tracker) setState(state transport.State) {
	t.announced.State = state
	err := t.announcer.Announce(t.announced)
	t.changed.Ring()

	// A program may close its transport before it stops the supervisor.
	if err != nil && state != transport.Stopping {
		t.log.Warn("can't announce this node's state", "state", string(state), "error", err)
	}
}

// WaitReady waits until this node is ready. Its error is ErrStopping, or says what the node waits
// for and wraps the cause of ctx.
func (t *Tracker) WaitReady(ctx context.Context) error {
	t.await(ctx, func(s *snapshot) bool { return s.Self().State != transport.NotReady })
	state := t.View().Self().State

	switch {
	case state == transport.Stopping || received(t.stopped):
		return ErrStopping
	case state == transport.Ready:
		return nil
	case !t.permitted.Load():
		return fmt.Errorf("this node is joining until the program calls MarkReady: %w", context.Cause(ctx))
	default:
		return fmt.Errorf("this node is joining until a source or a peer has answered, and every listed node was tried: %w", context.Cause(ctx))
	}
}

// Drain announces that this node is stopping. It waits until the singletons have returned and
// the peers know.
func (t *Tracker) Drain(ctx context.Context) error {
	if err := t.stopSingletons(ctx); err != nil {
		return err
	}
	if err := t.announcer.Sync(ctx); err != nil {
		return fmt.Errorf("cluster: not every peer has confirmed that this node is stopping: %w", err)
	}
	return nil
}

// leave keeps the node a member until its singletons have returned, because their successors
// start when it is gone.
func (t *Tracker) leave() error {
	cause := fmt.Errorf("stopping waits only %s; call Drain first to wait longer", leaveTime)
	ctx, cancel := context.WithTimeoutCause(context.Background(), leaveTime, cause)
	defer cancel()
	return t.stopSingletons(ctx)
}

// stopSingletons announces that this node is stopping, and waits for the calls of RunSingleton.
func (t *Tracker) stopSingletons(ctx context.Context) error {
	t.mu.Lock()
	if t.announced.State != transport.Stopping {
		t.setState(transport.Stopping)
	}
	t.mu.Unlock()

	for {
		changed := t.changed.Wait()
		keys := t.singletonKeys()
		if len(keys) == 0 {
			return nil
		}

		select {
		case <-changed:
		case <-ctx.Done():
			return fmt.Errorf("cluster: the singletons %q have not returned: %w", keys, context.Cause(ctx))
		}
	}
}

func (t *Tracker) singletonKeys() []string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.Sorted(maps.Keys(t.singletons))
}
