package outbox

import (
	"bytes"
	"sync"
)

// This file is an optimisation; internal/bench/README.md says what it gains. crypto/tls makes a
// system call for each record. Here the records are collected and written with one.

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
