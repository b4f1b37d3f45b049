package mesh

import (
	"context"
	"fmt"
	"slices"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/inbox"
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
	// Notice is true if the sender has called [Mesh.Notify]; see also [LinkNotices]. Data is empty
	// then.
	Notice bool
}

// A Handler handles the messages of one subject. The mesh calls it on a separate goroutine.
// Messages from one peer are handled one at a time and in order; those from different peers are
// handled concurrently. A slow handler delays only its peer and subject. Once Config.ReceiveQueue
// is full, that peer's [Mesh.Send] waits. A handler may call any method of the mesh. ctx is done
// when [Mesh.Close] has stopped waiting for handlers. A panic is logged, and the next message is
// delivered. See [Inline] for an exception.
type Handler func(ctx context.Context, msg Message)

// A Responder answers the requests of one subject. The mesh calls it concurrently and in no
// particular order, for up to Config.MaxRequests requests per peer and subject. Further callers
// wait. A responder may call any method of the mesh.
//
// ctx has the caller's deadline. It is done when the caller gives up, the link ends, or the reply
// has been sent. A request that is known to be abandoned doesn't start. The reply must not
// change after the responder has returned. The text of an error, up to 1 KiB of it, reaches
// the caller as a [RemoteError]. A panic is logged here, and the caller gets [ErrPanicked].
type Responder func(ctx context.Context, msg Message) (reply []byte, err error)

// An Option changes how a [Handler] or a [Responder] is called.
type Option int

// Inline runs a handler or a responder on the goroutine that reads the peer's link, which saves
// waking another one. It is for short functions that never block: while one runs, nothing else
// from that peer is read, and after some seconds the link is lost. So an inline function must not
// call Request, Connect, Dial or Close, nor Send or Broadcast unless their context limits the wait.
// The option doesn't apply to what a node sends to itself.
const Inline Option = 1

// LinkNotices marks the places where a peer's messages may be missing. The [Handler] gets a notice,
// as from [Mesh.Notify], after the last message of a link that has ended, and before the first
// message of a new one. The peer sends the second notice, so set the option on all nodes. It isn't
// for responders.
const LinkNotices Option = 2

// Exclusive fails with [ErrSubjectTaken] instead of replacing a handler or a responder.
const Exclusive Option = 3

// Handle sets the handler of a subject's messages and replaces the previous one. Nil removes it.
// Messages without a handler are dropped, counted and logged. An invalid subject fails with
// [ErrSubject].
func (m *Mesh) Handle(subject string, h Handler, options ...Option) error {
	return m.setHandler(wire.Key{Subject: subject}, h == nil, options, func(ctx context.Context, msg inbox.Message) ([]byte, error) {
		h(ctx, Message(msg))
		return nil, nil
	})
}

// Respond sets the responder of a subject's requests and replaces the previous one. Nil removes it.
// It is independent of the subject's [Handler]. An invalid subject fails with [ErrSubject].
func (m *Mesh) Respond(subject string, r Responder, options ...Option) error {
	return m.setHandler(wire.Key{Subject: subject, Request: true}, r == nil, options, func(ctx context.Context, msg inbox.Message) ([]byte, error) {
		return r(ctx, Message(msg))
	})
}

func (m *Mesh) setHandler(key wire.Key, remove bool, options []Option, f func(context.Context, inbox.Message) ([]byte, error)) error {
	if m == nil {
		return ErrNoMesh
	}
	if err := checkSubject(key.Subject); err != nil {
		return err
	}
	if remove {
		f = nil
	}

	h := inbox.Handler{
		Func:        f,
		Inline:      slices.Contains(options, Inline),
		LinkNotices: slices.Contains(options, LinkNotices),
		Exclusive:   slices.Contains(options, Exclusive),
	}
	if h.LinkNotices && key.Request {
		return fmt.Errorf("mesh: the responder of %q has the option LinkNotices, which is only for Handle", key.Subject)
	}
	if !m.links.Inbox.Handle(key, h) {
		return fmt.Errorf("%w: %q", ErrSubjectTaken, key.Subject)
	}
	return nil
}
