package inbox

import (
	"strings"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// This file lets the first messages of a node wait, because its program may not have set their handlers yet.

// AwaitHandlers lets messages without a handler wait for one, until d from now. Flow control limits their memory.
// With zero, those that wait are dropped.
func (s *Server) AwaitHandlers(d time.Duration) {
	s.patience.Store(new(time.Now().Add(d)))
	s.changed.Broadcast()
}

// patienceFor returns how much longer an item may wait for its handler. A request doesn't, because it fails loudly.
// Nor do the library's own subjects, whose senders expect nodes that lack them.
func (s *Server) patienceFor(key wire.Key) time.Duration {
	if until := s.patience.Load(); until != nil && key.IsMessage() && !strings.HasPrefix(key.Subject, "$") {
		return time.Until(*until)
	}
	return 0
}

// awaitHandler returns when the worker's subject has a handler, or may no longer wait for one.
func (w *worker) awaitHandler() {
	s := w.in.server
	w.setParked(w)
	defer w.setParked(nil)
	s.changed.Within(s.ctx, s.patienceFor(w.Key), func() bool {
		h, _ := s.handler(w.Key)
		return h.Func != nil || s.patienceFor(w.Key) <= 0
	})
}

func (w *worker) setParked(to *worker) {
	w.in.mu.Lock()
	defer w.in.mu.Unlock()
	w.queue.parked = to
}

// confirmParkedLocked gives a stopping peer the credit of the messages that wait for their handler to be set. There may
// never be one, and that must not fail the peer's stop. The messages keep waiting.
func (in *Inbox) confirmParkedLocked(q *queue) {
	if q.parked == nil || !in.stopping {
		return
	}

	confirm := func(i *Item) {
		if !i.confirmed {
			i.confirmed = true
			q.due.Add(int64(i.spent))
		}
	}
	confirm(&q.parked.Item)
	for i := range q.waiting {
		confirm(&q.waiting[i])
	}
	in.returnCreditLocked(q)
}
