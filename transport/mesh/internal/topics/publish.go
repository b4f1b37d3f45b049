package topics

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/flow"
	"github.com/libcluster-go/cluster/transport/mesh/internal/link"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

const (
	maxPooled = 64 << 10 // larger buffers aren't kept
	// A large publication waits until most of it has arrived, so it gets MaxWait again for each
	// bytesPerWait.
	bytesPerWait = 1 << 20
)

// A Publication is one call of Publish.
type Publication struct {
	Topic   string
	Header  wire.Header
	Data    []byte
	Local   bool          // this node gets it, too
	MaxWait time.Duration // for a node, before it is skipped
}

// A recipient is a node that gets this node's publications.
type recipient struct {
	node   transport.Node
	link   *link.Link
	behind atomic.Bool // it is skipped; changed only under mu

	periodBegan time.Time // only Tick uses it

	mu       sync.Mutex
	caughtUp func() bool // set while it is behind

	waiters   int           // publications that wait for it now
	waited    time.Duration // since periodBegan, while there was at least one
	countedAt time.Time     // when waited was last brought up to date
}

// fallBehind begins to skip the recipient.
func (r *recipient) fallBehind() {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !r.behind.Swap(true) {
		r.caughtUp = r.link.CatchUp(wire.Key{Subject: wire.TopicSubject})
		r.link.SendGap()
	}
}

// skips reports whether the recipient is still behind. If it has caught up, it gets a gap that
// follows everything that it has missed.
func (r *recipient) skips() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.behind.Load() && r.caughtUp() {
		r.link.SendGap()
		r.behind.Store(false)
	}
	return r.behind.Load()
}

// Publish queues a publication for all nodes that aren't behind. Skipping a node is no error, nor is
// a node that stops or loses its link.
func (h *Hub) Publish(ctx context.Context, p *Publication) error {
	if size, limit := 1+len(p.Topic)+len(p.Data), h.options.Inbox.Limits.MaxMessage; size > limit {
		return fmt.Errorf("%w: %d bytes with the topic; Config.MaxMessage is %d", link.ErrTooLarge, size, limit)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	peers, self, err := h.begin(p.Local)
	if err != nil {
		return err
	}
	defer h.publishing.Done()

	buf := h.buffers.Get().(*[]byte)
	defer h.recycle(buf)
	*buf = wire.AppendPublication((*buf)[:0], p.Topic, p.Data)
	m := wire.Message{Type: wire.TypeMessage, Subject: wire.TopicSubject, Header: p.Header, Data: *buf}

	var slow []*recipient
	reached := false
	try := func(r *recipient) {
		switch {
		case r.behind.Load() && r.skips():
			h.options.Unsent.Add(1)
		case r.link.Send(ctx, flow.NoWait, &m) == nil:
			reached = true
		default:
			slow = append(slow, r)
		}
	}
	if p.Local {
		try(self)
	}
	for _, r := range peers {
		try(r)
	}

	if len(slow) == 0 {
		return nil
	}
	return h.finish(ctx, slow, h.await(ctx, slow, m, p.MaxWait), reached)
}

// begin counts a publication as under way, and returns its recipients. A link that comes up later
// begins with a gap.
func (h *Hub) begin(local bool) (peers []*recipient, self *recipient, err error) {
	var loopback *link.Link
	if local {
		if loopback, err = h.options.Loopback(); err != nil {
			return nil, nil, err
		}
	}

	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed != nil {
		return nil, nil, h.closed
	}
	if local && h.self == nil {
		h.self = &recipient{node: h.options.Inbox.Self(), link: loopback}
	}
	h.published = true
	h.publishing.Add(1)
	return h.peers, h.self, nil
}

func (h *Hub) recycle(buf *[]byte) {
	if cap(*buf) <= maxPooled {
		h.buffers.Put(buf)
	}
}

// await sends to all slow recipients at once, and returns the result for each.
func (h *Hub) await(ctx context.Context, slow []*recipient, m wire.Message, maxWait time.Duration) []error {
	waits := int64(1 + len(m.Data)/bytesPerWait)
	ctx, cancel := context.WithTimeout(ctx, time.Duration(min(int64(maxWait), math.MaxInt64/waits)*waits))
	defer cancel()
	defer context.AfterFunc(h.ctx, cancel)()

	errs := make([]error, len(slow))
	var sends sync.WaitGroup
	for i := 1; i < len(slow); i++ {
		sends.Go(func() { errs[i] = slow[i].await(ctx, &m) })
	}
	errs[0] = slow[0].await(ctx, &m) // usually the only one
	sends.Wait()
	return errs
}

func (r *recipient) await(ctx context.Context, m *wire.Message) error {
	r.addWaiters(1)
	defer r.addWaiters(-1)
	return r.link.Send(ctx, flow.Wait, m)
}

// addWaiters changes the number of waiters, and brings waited up to date.
func (r *recipient) addWaiters(n int) {
	r.mu.Lock()
	defer r.mu.Unlock()

	now := time.Now()
	if r.waiters > 0 {
		r.waited += now.Sub(r.countedAt)
	}
	r.waiters, r.countedAt = r.waiters+n, now
}

// takeWaited returns for how long publications have waited since the last call.
func (r *recipient) takeWaited() time.Duration {
	r.addWaiters(0)

	r.mu.Lock()
	defer r.mu.Unlock()
	waited := r.waited
	r.waited = 0
	return waited
}

// finish acts on the results of await. reached says whether another node has got the publication.
func (h *Hub) finish(ctx context.Context, slow []*recipient, results []error, reached bool) error {
	var missed []*recipient
	var errs []error
	for i, r := range slow {
		err := results[i]
		gaveUp := errors.Is(err, flow.ErrFull)
		switch {
		case err == nil:
			reached = true
		case gaveUp && h.ctx.Err() != nil:
			missed, errs = append(missed, r), append(errs, h.options.Failed(r.node, context.Cause(h.ctx)))
		case gaveUp && ctx.Err() == nil:
			r.fallBehind()
			h.options.Unsent.Add(1)
			h.options.Log.Limited(slog.LevelWarn, "a node is too slow for publications, skipping it until it has caught up",
				string(r.node), "node", r.node)
		case !gaveUp && (errors.Is(err, link.ErrStopping) || errors.Is(err, link.ErrDown)):
		default:
			missed, errs = append(missed, r), append(errs, h.options.Failed(r.node, err))
		}
	}

	// A publication that has failed for everybody hasn't happened.
	if reached {
		for _, r := range missed {
			r.link.SendGap()
		}
	}
	return errors.Join(errs...)
}
