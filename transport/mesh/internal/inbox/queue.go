package inbox

import (
	"log/slog"
	"runtime"
	"runtime/debug"
	"slices"

	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// A queue holds what one peer has sent to one handler while that is busy. The sender's mu
// guards it.
type queue struct {
	Key
	workers int
	waiting []Item
	bytes   int // of the waiting items
	refused int // messages or requests for which there was no room
}

func (q *queue) pop() (i Item) {
	i, q.waiting[0] = q.waiting[0], Item{}
	q.waiting = q.waiting[1:]
	q.bytes -= i.size()
	return i
}

// size is roughly the memory that an item takes.
func (i *Item) size() int { return 64 + len(i.Data) + len(i.More.Frames) }

// yieldAbove is how many bytes may wait before Put lets other goroutines run. On a single
// processor, a queue could otherwise fill up before its worker has started.
const yieldAbove = 64 << 10

// Put passes an item to its handler, queues it, or rejects it. It waits only for an inline
// handler.
func (in *Inbox) Put(i Item) {
	i.in = in
	h := (*in.server.handlers.Load())[i.Key]
	if h.Func == nil {
		in.Reject(i, wire.StatusNoHandler)
		return
	}
	switch w, queued := in.place(i, h.Inline); {
	case w != nil && w.inline:
		w.run()
	case w != nil:
		in.server.Tasks.Go(w.run)
	case queued > yieldAbove:
		runtime.Gosched()
	}
}

// place returns a new worker for an item. If no more may run, it queues or rejects the item,
// and returns the queue's size.
func (in *Inbox) place(i Item, inline bool) (w *worker, queued int) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.closed {
		in.Reject(i, statusClosed)
		return nil, 0
	}
	at := slices.IndexFunc(in.queues, func(q *queue) bool { return q.Key == i.Key })
	if at < 0 {
		at, in.queues = len(in.queues), append(in.queues, &queue{Key: i.Key})
		in.server.Tasks.Add(i.Subject, 1)
	}
	q, size := in.queues[at], i.size()
	switch {
	case q.workers == 0 || q.Request && q.workers < in.server.MaxRequests:
		q.workers++
		return &worker{Item: i, queue: q, inline: inline}, 0
	case len(q.waiting) == 0 || q.bytes+size <= in.server.Queue:
		q.waiting = append(q.waiting, i)
		q.bytes += size
	default:
		q.refused += 1 + i.More.Count
		in.log(slog.LevelWarn, "a handler is too slow, dropping what is sent to it", i.Key)
		in.Reject(i, wire.StatusOverloaded)
	}
	return nil, q.bytes
}

// A worker handles one item after the other, until its queue is empty.
type worker struct {
	Item         // the current one
	handled bool // the handler has been called with Data
	queue   *queue
	inline  bool         // it runs on the link's reader, so it must not wait
	reply   wire.Message // to the current item, if that is a request
}

// run continues on another goroutine whenever this one can't: because the handler has panicked
// or called runtime.Goexit, or because an inline worker would have to wait.
func (w *worker) run() {
	finished := false
	defer func() {
		if r := recover(); r != nil {
			w.in.log(slog.LevelError, "a handler panicked", w.Key, "panic", r, "stack", string(debug.Stack()))
		}
		if !finished {
			w.inline = false
			w.in.server.Tasks.Go(w.run)
		}
	}()
	for !finished {
		w.handle()
		if w.reply.Type != 0 && !w.in.reply(w.reply, !w.inline) {
			return
		}
		finished = !w.next()
		if w.inline {
			return // the deferred function hands on any remaining work
		}
	}
}

// handle calls the handler for the rest of the current item.
func (w *worker) handle() {
	s := w.in.server
	var h Handler
	var handlers *map[Key]Handler
	for (!w.handled || w.More.Count > 0) && s.ctx.Err() == nil {
		if w.handled {
			w.Data = w.More.Next()
		}
		if now := s.handlers.Load(); now != handlers { // the handler may be replaced at any time
			handlers, h = now, (*now)[w.Key]
		}
		if h.Func == nil {
			w.in.Reject(Item{Key: w.Key, ID: w.ID, More: w.More}, wire.StatusNoHandler)
			return
		}
		msg := Message{w.in.from.Node, w.Subject, w.Data}
		if w.handled = true; w.Request {
			w.respond(h, msg)
		} else {
			_, _ = h.Func(s.ctx, msg)
		}
	}
}

func (w *worker) respond(h Handler, msg Message) {
	w.reply = wire.Message{Type: wire.TypeReply, ID: w.ID, Subject: w.Subject, Status: wire.StatusPanicked} // unless it returns
	if data, err := h.Func(w.in.server.ctx, msg); err != nil {
		text := err.Error()
		w.reply.Status, w.reply.Data = wire.StatusError, []byte(text[:min(len(text), wire.MaxText)])
	} else {
		w.reply.Status, w.reply.Data = wire.StatusOK, data
	}
}

// next moves on to the next waiting item. If there is none, it retires the worker and reports
// false.
func (w *worker) next() bool {
	in, q := w.in, w.queue
	in.server.Budget.Give(w.Held)
	in.mu.Lock()
	defer in.mu.Unlock()
	if len(q.waiting) > 0 {
		w.Item, w.handled, w.reply = q.pop(), false, wire.Message{}
		return true
	}
	if q.workers--; q.workers == 0 {
		in.queues = slices.DeleteFunc(in.queues, func(other *queue) bool { return other == q })
		if q.refused > 0 {
			in.log(slog.LevelInfo, "a handler has caught up", q.Key, "dropped", q.refused)
		}
		in.server.Tasks.Add(q.Subject, -1)
	}
	return false
}
