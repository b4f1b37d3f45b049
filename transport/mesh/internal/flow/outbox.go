package flow

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/libcluster-go/cluster/internal/async/tasks"
	"github.com/libcluster-go/cluster/transport/mesh/internal/socket"
)

// This file is the send queue of one connection. It knows frames only as bytes.
//
// Senders append frames to a buffer. One goroutine takes the whole buffer and writes
// it. An idle outbox has neither a buffer nor a goroutine.
//
// Data frames keep their order. When their queue is full, senders wait, and get room in the
// order in which they came. Control frames never wait, and overtake the queued data.
//
// If a write fails, the outbox interrupts the connection, so that its reader notices.

const (
	// maxControl is how many bytes of control frames may wait before the peer counts as dead.
	maxControl = 8 << 20
	// maxBurst is how many bytes the mode Burst may queue beyond the limit.
	maxBurst = 4 << 20
)

// ErrFull means that a frame wasn't queued because there was no room.
var ErrFull = errors.New("mesh: the node has no room for more")

// GaveUp returns the error of a sender whose context ended while it waited.
func GaveUp(ctx context.Context) error { return fmt.Errorf("%w: %w", ErrFull, context.Cause(ctx)) }

// A Mode says what Send does.
type Mode int

// The modes.
const (
	Wait   Mode = iota // wait while the queue is full
	Bulk               // wait while anything is queued, which leaves room for small frames
	NoWait             // return ErrFull instead of waiting
	Burst              // like NoWait with a higher limit, since the writer may just not have run yet
	Force              // ignore the limit
	Merge              // like Force, but skips a duplicate of the Merge frames that end the queue
)

// Options are shared by the outboxes of a node.
type Options struct {
	Limit int // bytes of data that may be queued; one frame may exceed it
	Tasks *tasks.Group
	Waits atomic.Int64 // counts the senders that had to wait

	buffers sync.Pool
}

// buffer takes an empty buffer from the pool.
func (o *Options) buffer() *bytes.Buffer {
	buf, ok := o.buffers.Get().(*bytes.Buffer)
	if !ok {
		return new(bytes.Buffer)
	}
	buf.Reset()
	return buf
}

// write appends to a buffer, which it takes from the pool if it is nil.
func (o *Options) write(buf *bytes.Buffer, b []byte) *bytes.Buffer {
	if buf == nil {
		buf = o.buffer()
	}
	buf.Write(b)
	return buf
}

// An Outbox queues frames. Its methods may be called from any goroutine.
type Outbox struct {
	options *Options
	conn    io.Writer
	raw     *socket.Conn
	crowded func() bool

	mu            sync.Mutex
	control, data *bytes.Buffer // nil if empty
	waiting       []*queuedFrame
	merged        map[string]bool // the frames at the end of data that were sent with Merge
	writing       bool            // writeAll is running
	err           error           // given to Close
}

// A queuedFrame is a frame whose sender waits for room.
type queuedFrame struct {
	head, data []byte
	done       chan error
}

// NewOutbox takes over the writing side of conn, which is either raw or TLS on top of it.
// crowded reports whether several goroutines are about to send.
func NewOutbox(options *Options, conn io.Writer, raw *socket.Conn, crowded func() bool) *Outbox {
	return &Outbox{options: options, conn: conn, raw: raw, crowded: crowded}
}

// Send queues a copy of the frame that consists of head and data. Its error is the one given
// to Close, or ErrFull, with the cause of ctx if that ended the wait.
func (o *Outbox) Send(ctx context.Context, mode Mode, head, data []byte) error {
	w, err := o.add(mode, head, data)
	if w == nil {
		return err
	}

	if mode == Wait {
		o.options.Waits.Add(1)
	}
	return o.wait(ctx, w)
}

// add queues a frame. It returns a queuedFrame instead if the sender has to wait.
func (o *Outbox) add(mode Mode, head, data []byte) (*queuedFrame, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	switch {
	case o.err != nil:
		return nil, o.err
	case mode == Merge:
		o.merge(head)
	case o.fits(mode):
		o.queue(head, data)
	case mode == NoWait || mode == Burst:
		return nil, ErrFull
	default:
		w := &queuedFrame{append([]byte(nil), head...), data, make(chan error, 1)}
		o.waiting = append(o.waiting, w)
		return w, nil
	}

	o.startWriter()
	return nil, nil
}

func (o *Outbox) wait(ctx context.Context, w *queuedFrame) error {
	select {
	case err := <-w.done:
		return err
	case <-ctx.Done():
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if i := slices.Index(o.waiting, w); i >= 0 {
		o.waiting = slices.Delete(o.waiting, i, i+1)
		return GaveUp(ctx)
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

// ControlQueued returns how many bytes of control frames wait for the writer.
func (o *Outbox) ControlQueued() int {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.control == nil {
		return 0
	}
	return o.control.Len()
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

// The callers of fits, queue, merge and startWriter hold mu.

func (o *Outbox) fits(mode Mode) bool {
	switch {
	case o.data == nil || mode == Force:
		return true
	case mode == Bulk:
		return false
	case mode == Burst:
		return o.data.Len()-maxBurst < o.options.Limit
	}
	return o.data.Len() < o.options.Limit
}

func (o *Outbox) queue(head, data []byte) {
	o.data = o.options.write(o.data, head)
	o.data.Write(data)
	o.merged = nil
}

func (o *Outbox) merge(frame []byte) {
	if o.merged == nil {
		o.merged = map[string]bool{}
	}
	if !o.merged[string(frame)] {
		o.merged[string(frame)] = true
		o.data = o.options.write(o.data, frame)
	}
}

func (o *Outbox) startWriter() {
	if !o.writing {
		o.writing = true
		o.options.Tasks.Go(o.writeAll)
	}
}

// writeAll runs until nothing is queued.
func (o *Outbox) writeAll() {
	// Go runs a new goroutine before those that are already runnable. Letting them go first puts
	// their frames into the same write, instead of one system call for each.
	if o.crowded() {
		runtime.Gosched()
	}

	for buf := o.next(); buf != nil; buf = o.next() {
		if err := o.write(buf); err != nil {
			o.raw.Interrupt()
			return // writing stays set, so nothing follows half a frame
		}
		o.options.buffers.Put(buf)
	}
}

func (o *Outbox) write(buf *bytes.Buffer) error {
	const maxRecord = 16 << 10 // RFC 8446, section 5.1
	write := func() error {
		_, err := buf.WriteTo(o.conn)
		return err
	}
	if buf.Len() <= maxRecord || o.conn == o.raw {
		return write()
	}

	records := o.options.buffer()
	defer o.options.buffers.Put(records)
	return o.raw.Batch(records, write)
}

// next takes all queued frames, and lets waiting senders in. It returns nil if there are none.
func (o *Outbox) next() *bytes.Buffer {
	o.mu.Lock()
	defer o.mu.Unlock()
	buf := o.control
	if buf == nil {
		buf = o.data
	} else if o.data != nil {
		buf.Write(o.data.Bytes())
		o.options.buffers.Put(o.data)
	}
	o.control, o.data, o.merged = nil, nil, nil
	o.writing = buf != nil

	for ; len(o.waiting) > 0 && o.fits(Wait); o.waiting = o.waiting[1:] {
		o.queue(o.waiting[0].head, o.waiting[0].data)
		o.waiting[0].done <- nil
		o.waiting[0] = nil
	}
	return buf
}
