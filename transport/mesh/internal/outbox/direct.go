package outbox

import (
	"bytes"
	"sync"
	"time"
)

// This file holds two optimisations; internal/bench/README.md says what they gain. TLS records
// are collected and written with one system call. And on an idle connection the sender makes
// that call, which saves waking another goroutine.

const (
	// A small frame that follows the last write within burstGap is probably one of many, and
	// those go faster together.
	burstGap   = 3 * time.Microsecond
	smallFrame = 16 << 10
)

// directPays reports whether a sender should write its frame itself. The caller holds mu.
func (o *Outbox) directPays(size int) bool {
	return !o.writing && (size > smallFrame || time.Since(o.idleSince) >= burstGap)
}

// writeDirectly writes what the kernel takes without waiting, and leaves the rest to a goroutine.
func (o *Outbox) writeDirectly() {
	buf := o.next()
	if buf.Next(o.raw.TryWrite(buf.Bytes())); buf.Len() == 0 {
		o.options.buffers.Put(buf)
		buf = o.next()
	}
	if rest := buf; rest != nil {
		o.options.Tasks.Do(func() { o.writeAll(rest) })
	}
}

// encrypt returns the TLS records for some buffers, which it frees. It never waits.
func (o *Outbox) encrypt(buffers ...*bytes.Buffer) *bytes.Buffer {
	for _, buf := range buffers {
		if buf != nil {
			_, _ = buf.WriteTo(o.conn) // fails only after an alert, which also ends the reader
			o.options.buffers.Put(buf)
		}
	}
	o.records.mu.Lock()
	defer o.records.mu.Unlock()
	buf := o.options.write(o.records.buf, nil)
	o.records.buf = nil
	return buf
}

// records collects what crypto/tls writes. It needs a lock, because the reading goroutine
// writes alerts and key updates.
type records struct {
	options *Options

	mu  sync.Mutex
	buf *bytes.Buffer
}

func (r *records) Write(b []byte) (int, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.buf = r.options.write(r.buf, b)
	return len(b), nil
}
