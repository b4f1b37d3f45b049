// Package outbox is the send queue of one connection. It knows frames only as bytes.
//
// Senders append frames to a buffer. One goroutine takes the whole buffer and writes
// it. An idle outbox has neither a buffer nor a goroutine.
//
// Data frames keep their order. When their queue is full, senders wait, and get room in the
// order in which they came. Control frames never wait, and overtake the queued data.
//
// If a write fails, the outbox interrupts the connection, so that its reader notices.
package outbox

import (
	"bytes"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"

	"github.com/libcluster-go/cluster/transport/mesh/internal/sock"
	"github.com/libcluster-go/cluster/transport/mesh/internal/tasks"
)

// maxControl is how many bytes of control frames may wait before the peer counts as dead.
const maxControl = 2 << 20

// ErrFull means that a frame wasn't queued because there was no room.
var ErrFull = errors.New("mesh: the node's send queue is full")

// A Mode says what Send does.
type Mode int

// The modes.
const (
	Wait   Mode = iota // wait while the queue is full
	Bulk               // wait while anything is queued, which leaves room for small frames
	NoWait             // return ErrFull instead of waiting
	Force              // ignore the limit
)

// Options are shared by the outboxes of a node.
type Options struct {
	Limit int // bytes of data that may be queued; one frame may exceed it
	Tasks *tasks.Group

	buffers sync.Pool
}

// write appends to a buffer, which it takes from the pool if it is nil.
func (o *Options) write(buf *bytes.Buffer, b []byte) *bytes.Buffer {
	if buf == nil {
		if buf, _ = o.buffers.Get().(*bytes.Buffer); buf == nil {
			buf = new(bytes.Buffer)
		}
		buf.Reset()
	}
	buf.Write(b)
	return buf
}

// An Outbox queues frames. Its methods may be called from any goroutine.
type Outbox struct {
	options *Options
	conn    io.Writer
	raw     *sock.Conn

	mu            sync.Mutex
	control, data *bytes.Buffer // nil if empty
	waiting       []*waiter
	writing       bool  // writeAll is running
	err           error // given to Close
}

// A waiter is a frame whose sender waits for room.
type waiter struct {
	head, data []byte
	done       chan error
}

// New takes over the writing side of conn, which is either raw or TLS on top of it.
func New(options *Options, conn io.Writer, raw *sock.Conn) *Outbox {
	return &Outbox{options: options, conn: conn, raw: raw}
}

// Send queues a copy of the frame that consists of head and data. Its error is the one given
// to Close, or ErrFull, with the cause of ctx if that ended the wait.
func (o *Outbox) Send(ctx context.Context, mode Mode, head, data []byte) error {
	o.mu.Lock()
	full := o.full() && mode != Force || o.data != nil && mode == Bulk
	if err := o.err; err != nil || full && mode == NoWait {
		o.mu.Unlock()
		return cmp.Or(err, ErrFull)
	}
	if full {
		w := &waiter{append([]byte(nil), head...), data, make(chan error, 1)}
		o.waiting = append(o.waiting, w)
		o.mu.Unlock()
		return o.wait(ctx, w)
	}
	o.queue(head, data)
	o.startWriter()
	o.mu.Unlock()
	return nil
}

func (o *Outbox) wait(ctx context.Context, w *waiter) error {
	select {
	case err := <-w.done:
		return err
	case <-ctx.Done():
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if i := slices.Index(o.waiting, w); i >= 0 {
		o.waiting = slices.Delete(o.waiting, i, i+1)
		return fmt.Errorf("%w: %w", ErrFull, context.Cause(ctx))
	}
	return <-w.done // it has been decided meanwhile
}

// Control queues a control frame. It never waits.
func (o *Outbox) Control(frame []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.control != nil && o.control.Len() > maxControl {
		o.raw.Interrupt()
	} else if o.err == nil {
		o.control = o.options.write(o.control, frame)
		o.startWriter()
	}
}

// Close queues a last frame, and fails waiting and future senders with err. It never waits.
func (o *Outbox) Close(err error, last []byte) {
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, w := range o.waiting {
		w.done <- err
	}
	o.err, o.waiting = err, nil
	o.queue(last, nil)
	o.startWriter()
}

// The callers of full, queue and startWriter hold mu.

func (o *Outbox) full() bool { return o.data != nil && o.data.Len() >= o.options.Limit }

func (o *Outbox) queue(head, data []byte) {
	o.data = o.options.write(o.data, head)
	o.data.Write(data)
}

func (o *Outbox) startWriter() {
	if !o.writing {
		o.writing = true
		o.options.Tasks.Go(o.writeAll)
	}
}

// writeAll runs until nothing is queued.
func (o *Outbox) writeAll() {
	for buf := o.next(); buf != nil; buf = o.next() {
		if _, err := buf.WriteTo(o.conn); err != nil {
			o.raw.Interrupt()
			return // writing stays set, so nothing follows half a frame
		}
		o.options.buffers.Put(buf)
	}
}

// next takes all queued frames, and lets waiting senders in. It returns nil if there are none.
func (o *Outbox) next() *bytes.Buffer {
	o.mu.Lock()
	defer o.mu.Unlock()
	buf := cmp.Or(o.control, o.data)
	if o.control != nil && o.data != nil {
		buf.Write(o.data.Bytes())
		o.options.buffers.Put(o.data)
	}
	o.control, o.data, o.writing = nil, nil, buf != nil
	for ; len(o.waiting) > 0 && !o.full(); o.waiting = o.waiting[1:] {
		o.queue(o.waiting[0].head, o.waiting[0].data)
		o.waiting[0].done <- nil
		o.waiting[0] = nil
	}
	return buf
}
