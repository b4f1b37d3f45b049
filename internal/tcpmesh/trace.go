package tcpmesh

import (
	"context"
	"fmt"

	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/internal/tcpmesh/inbox"
	"github.com/libcluster-go/cluster/internal/tcpmesh/wire"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// SetTracer implements [mesh.Mesh.SetTracer].
func (m *Mesh) SetTracer(t mesh.Tracer) {
	if t == nil {
		m.tracer.Store(nil)
	} else {
		m.tracer.Store(&t)
	}
}

// begin returns the headers of something that this node sends, from its options and from the tracer. The
// caller passes its result to done, also after an error.
func (m *Mesh) begin(
	ctx context.Context, op mesh.Operation, options []mesh.SendOption,
) (h wire.Header, done func(error), err error) {
	t, done := m.tracer.Load(), func(error) {}
	if t == nil && len(options) == 0 {
		return "", done, nil
	}

	op.Header = map[string]string{}
	for _, option := range options {
		header := hidden.Get(option)
		op.Header[header.Key] = header.Value
	}
	if t != nil {
		done = (*t).Sending(ctx, op)
	}

	h, ok := wire.EncodeHeader(op.Header)
	if !ok {
		err = fmt.Errorf("%w: want headers of at most %d bytes, with keys of 1 to %d bytes",
			mesh.ErrTooLarge, wire.MaxHeader, wire.MaxSubject)
	}
	return h, done, err
}

// traced returns a handler that calls f, and tells the tracer about it if there is one.
func (m *Mesh) traced(kind string, f inbox.Func) inbox.Func {
	return func(ctx context.Context, msg *mesh.Message) (reply []byte, err error) {
		t := m.tracer.Load()
		if t == nil {
			return f(ctx, msg)
		}

		ctx, done := (*t).Handling(ctx, mesh.Operation{Kind: kind, Node: msg.From, Subject: msg.Subject, Header: msg.Header})
		err = mesh.ErrPanicked // unless f returns
		defer func() { done(err) }()
		return f(ctx, msg)
	}
}
