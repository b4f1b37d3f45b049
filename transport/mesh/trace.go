package mesh

import (
	"context"

	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/transport"
)

// A Tracer follows messages, requests and publications from node to node. Package metrics
// has one for OpenTelemetry. Its methods are called from many goroutines at once, and must not
// block. Each returns a function that is called once, with the result of the operation.
type Tracer interface {
	// Sending is called on the sender's goroutine, with its context. It may add to op.Header.
	Sending(ctx context.Context, op Operation) (done func(error))

	// Handling is called on the handler's goroutine. It returns the handler's context, which must be
	// derived from ctx. If the handler panics, the result is [ErrPanicked].
	Handling(ctx context.Context, op Operation) (_ context.Context, done func(error))
}

// An Operation is what a [Tracer] is told about a message, a request or a publication.
type Operation struct {
	// Kind is "send", "request" or "publish". A broadcast is one "send".
	Kind string
	// Node is the other node. It is empty for the sender of a broadcast or a publication.
	Node transport.Node
	// Subject is the subject, or the topic of a publication.
	Subject string
	// Header has the headers. For Handling, it is nil if there are none.
	Header map[string]string
}

// SetTracer sets the tracer of all later operations, and replaces the previous one. Nil removes it.
func (m *Mesh) SetTracer(t Tracer) { hidden.Get(m).SetTracer(t) }
