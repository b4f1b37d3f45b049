package inbox

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/libcluster-go/cluster/internal/tcpmesh/wire"
)

// A request is the context of a responder.
type request struct {
	context.Context //nolint:containedctx // it implements Context
	cancel          context.CancelCauseFunc
	stopTimer       context.CancelFunc // nil without a deadline
	key             wire.Key
	ended           chan struct{} // nil until somebody waits for it; the sender's mu guards it
}

type requestKey struct{}

// Value lets NextDepth find the request.
func (r *request) Value(key any) any {
	if _, ok := key.(requestKey); ok {
		return r
	}
	return r.Context.Value(key)
}

// NextDepth returns the depth of a request that is made with ctx; see [wire.Key].
func NextDepth(ctx context.Context) uint8 {
	if r, ok := ctx.Value(requestKey{}).(*request); ok {
		return min(r.key.Depth+1, wire.MaxDepth)
	}
	return 0
}

// Err returns the same error whether this node's timer or the caller's is the first to report
// the deadline.
func (r *request) Err() error {
	err := r.Context.Err()
	if err != nil && errors.Is(context.Cause(r.Context), context.DeadlineExceeded) {
		return context.DeadlineExceeded
	}
	return err
}

// abandoned reports whether the caller has stopped waiting. It looks at the clock, because the
// timer may be late on a busy node.
func (r *request) abandoned() bool {
	deadline, ok := r.Deadline()
	expired := ok && time.Until(deadline) <= 0
	return expired || r.Context.Err() != nil
}

// Cancel ends the context of a request, if that is still unfinished.
func (in *Inbox) Cancel(c wire.Cancel) {
	in.mu.Lock()
	defer in.mu.Unlock()
	switch r := in.requests[c.ID]; {
	case r == nil:
	case c.Expired:
		r.cancel(context.DeadlineExceeded)
	default:
		r.cancel(context.Canceled)
	}
}

// Requests returns how many requests are unfinished. It takes no lock.
func (in *Inbox) Requests() int64 { return in.running.Load() }

// WarnUnanswered logs the requests whose callers still wait. It is for a stop that is about to cut them.
func (in *Inbox) WarnUnanswered() {
	in.mu.Lock()
	defer in.mu.Unlock()
	for _, r := range in.requests {
		if !r.abandoned() {
			in.log(slog.LevelWarn, "cutting a request that is still being answered, because this node leaves", r.key)
		}
	}
}

// Unfinished is a request that waits for its responder, or is being answered.
type Unfinished struct {
	Subject string
	Ended   <-chan struct{} // closed once the responder has returned and the reply is queued
}

// Unfinished returns the current requests of all links, except the one from whose context ctx is derived.
func (s *Server) Unfinished(ctx context.Context) (all []Unfinished) {
	own, _ := ctx.Value(requestKey{}).(*request)

	s.mu.Lock()
	defer s.mu.Unlock()
	for in := range s.inboxes {
		in.mu.Lock()
		for _, r := range in.requests {
			if r == own {
				continue
			}
			if r.ended == nil {
				r.ended = make(chan struct{})
			}
			all = append(all, Unfinished{Subject: r.key.Subject, Ended: r.ended})
		}
		in.mu.Unlock()
	}
	return all
}

// The callers of beginRequest and endRequest hold mu.

func (in *Inbox) beginRequest(id uint64, key wire.Key, timeout time.Duration) *request {
	r := &request{key: key}
	ctx := context.Background()
	if timeout > 0 {
		ctx, r.stopTimer = context.WithTimeout(ctx, timeout)
	}
	r.Context, r.cancel = context.WithCancelCause(ctx)

	if in.requests == nil {
		in.requests = map[uint64]*request{}
	}
	in.requests[id] = r
	in.running.Add(1)
	return r
}

func (in *Inbox) endRequest(id uint64) {
	r := in.requests[id]
	delete(in.requests, id)
	in.running.Add(-1)

	if r.ended != nil {
		close(r.ended)
	}
	r.cancel(nil)
	if r.stopTimer != nil {
		r.stopTimer()
	}
}
