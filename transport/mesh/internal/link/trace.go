package link

import (
	"context"
	"fmt"
	"sync/atomic"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// This file collects the headers of what a node sends, from the caller's options and from the
// tracer, and calls the tracer around handlers. Messages, requests and publications all use it.

// An Operation has the fields of mesh.Operation. A send option is a function that changes one.
type Operation struct {
	Kind    string
	Node    transport.Node
	Subject string
	Header  map[string]string
}

// A Tracer has the methods of a mesh.Tracer.
type Tracer struct {
	Sending  func(context.Context, Operation) func(error)
	Handling func(context.Context, Operation) (context.Context, func(error))
}

// Tracing holds the tracer of a node, or nil.
type Tracing = atomic.Pointer[Tracer]

// A publicOperation is mesh.Operation, which this package can't import.
type publicOperation interface {
	~struct {
		Kind    string
		Node    transport.Node
		Subject string
		Header  map[string]string
	}
}

// BeginOperation returns the headers of an operation, from its options and the tracer, which may be nil. The
// caller passes its result to done, also after an error. Callers skip BeginOperation if there are no options
// and no tracer.
func BeginOperation[O ~func(*P), P publicOperation](
	ctx context.Context, t *Tracer, op Operation, options []O,
) (h wire.Header, done func(error), err error) {
	op.Header = map[string]string{}
	public := P(op)
	for _, option := range options {
		option(&public)
	}
	op = Operation(public)

	done = func(error) {}
	if t != nil {
		done = t.Sending(ctx, op)
	}

	h, ok := wire.EncodeHeader(op.Header)
	if !ok {
		err = fmt.Errorf("%w: want headers of at most %d bytes, with keys of 1 to %d bytes",
			ErrTooLarge, wire.MaxHeader, wire.MaxSubject)
	}
	return h, done, err
}

// Handle calls a handler with the tracer's context, and tells the tracer the result.
func (t *Tracer) Handle(ctx context.Context, op Operation, handle func(context.Context) error) (err error) {
	ctx, done := t.Handling(ctx, op)
	err = ErrPanicked // unless it returns
	defer func() { done(err) }()
	return handle(ctx)
}
