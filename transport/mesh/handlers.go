package mesh

import (
	"context"
	"crypto/x509"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/inbox"
	"github.com/libcluster-go/cluster/transport/mesh/internal/link"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// A Message is a message or a request that this node has received.
type Message struct {
	// From is the node that sent it.
	From transport.Node
	// Subject is the subject that it was sent to.
	Subject string
	// Data belongs to the handler. Up to 32 small messages that arrive together share their
	// memory, so copy those that you keep for long.
	Data []byte
	// Header has the headers from [WithHeader] and the sender's [Tracer]. It is nil if there are none.
	Header map[string]string
	// Certificate is the sender's verified certificate. Don't change it. It is nil without Config.TLS,
	// and if this node is the sender.
	Certificate *x509.Certificate
}

// A Handler handles the messages of one subject. The mesh calls it on a separate goroutine.
// Messages from one peer are handled one at a time and in order; those from different peers are
// handled concurrently. A slow handler delays only its peer and subject. Once Config.ReceiveQueue
// is full, that peer's [Mesh.Send] waits. A handler may call any method of the mesh. ctx is done
// when [Mesh.Close] has stopped waiting for handlers. A panic is logged, and the next message is
// delivered.
type Handler func(ctx context.Context, msg Message)

// A Responder answers the requests of one subject. The mesh calls it concurrently and in no
// particular order, for up to Config.MaxRequests requests per peer and subject. Further callers
// wait.
//
// ctx has the caller's deadline. It is done when the caller gives up, the link ends, or the reply
// has been sent. The responder isn't called if the caller is known to have given up. The reply must not
// change after the responder has returned. An error reaches the caller as a [RemoteError], with its
// [ErrorCode] and up to 1 KiB of its text. A panic is logged here, and the caller gets [ErrPanicked].
//
// A responder may call any method of the mesh. It should pass ctx, or a context derived from it, to
// [Mesh.Request]. Such a nested request never queues behind the requests that caused it, down to three
// levels of nesting. With another context, a burst can make the responders wait for each other until their
// deadlines, so give that context one.
type Responder func(ctx context.Context, msg Message) (reply []byte, err error)

// Handle sets the handler of a subject's messages and replaces the previous one. Nil removes it.
// Messages without a handler are dropped, counted and logged. An invalid subject fails with
// [ErrSubject]. Subjects that begin with "$" are reserved for this library.
func (m *Mesh) Handle(subject string, h Handler) error {
	if h == nil {
		return m.setHandler(wire.Key{Subject: subject}, nil)
	}
	return m.setHandler(wire.Key{Subject: subject}, func(ctx context.Context, msg *inbox.Message) ([]byte, error) {
		if t := m.tracing.Load(); t != nil {
			return nil, t.Handle(ctx, operation("send", msg), func(ctx context.Context) error {
				h(ctx, Message(*msg))
				return nil
			})
		}
		h(ctx, Message(*msg))
		return nil, nil
	})
}

// Respond sets the responder of a subject's requests and replaces the previous one. Nil removes it.
// It is independent of the subject's [Handler]. An invalid subject fails with [ErrSubject]. Subjects that
// begin with "$" are reserved for this library.
func (m *Mesh) Respond(subject string, r Responder) error {
	key := wire.Key{Subject: subject, Request: true}
	if r == nil {
		return m.setHandler(key, nil)
	}
	return m.setHandler(key, func(ctx context.Context, msg *inbox.Message) ([]byte, error) {
		if t := m.tracing.Load(); t != nil {
			return respondTraced(ctx, t, r, msg)
		}
		return r(ctx, Message(*msg))
	})
}

func respondTraced(ctx context.Context, t *link.Tracer, r Responder, msg *inbox.Message) (reply []byte, err error) {
	err = t.Handle(ctx, operation("request", msg), func(ctx context.Context) (err error) {
		reply, err = r(ctx, Message(*msg))
		return err
	})
	return reply, err
}

func operation(kind string, msg *inbox.Message) link.Operation {
	return link.Operation{Kind: kind, Node: msg.From, Subject: msg.Subject, Header: msg.Header}
}

func (m *Mesh) setHandler(key wire.Key, f func(context.Context, *inbox.Message) ([]byte, error)) error {
	if m == nil {
		return ErrNoMesh
	}
	if err := checkSubject(key.Subject); err != nil {
		return err
	}
	m.links.Inbox.Handle(key, inbox.Handler{Func: f})
	return nil
}
