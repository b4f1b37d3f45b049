package mesh

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/inbox"
	"github.com/libcluster-go/cluster/transport/mesh/internal/outbox"
	"github.com/libcluster-go/cluster/transport/mesh/internal/peers"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// A Message is what a peer has sent.
type Message struct {
	// From is the node that sent it.
	From transport.Node
	// Subject is the subject that it was sent to.
	Subject string
	// Data belongs to the handler. Up to 32 small messages that arrive together share their
	// memory, so copy those that you keep for long.
	Data []byte
}

// A Handler handles the messages of one subject. The mesh calls it on a goroutine of its own:
// for each peer, with one message at a time and in the order in which the peer sent them; for
// several peers at once. A slow handler delays only its peer and subject. Messages that
// exceed Config.ReceiveQueue meanwhile are dropped. A handler may call every method of the
// mesh. ctx is done when the mesh is closed. A panic is logged, and the next message is
// delivered. See [Inline] for an exception.
type Handler func(ctx context.Context, msg Message)

// A Responder answers the requests of one subject. The mesh calls it on a goroutine of its
// own, for several requests at once and in no particular order: for at most
// Config.MaxRequests of each peer and subject. Further requests wait until they fill
// Config.ReceiveQueue, and are then refused with [ErrOverloaded]. Those that wait when the
// peer goes down are dropped. A responder may call every method of the mesh.
//
// ctx is done when the mesh is closed, but not when the caller gives up. The reply must not
// change after the responder has returned. The text of an error, up to 1 KiB of it, reaches
// the caller as a [RemoteError]. A panic is logged here, and the caller gets [ErrPanicked].
type Responder func(ctx context.Context, msg Message) (reply []byte, err error)

// An Option changes how a [Handler] or a [Responder] is called.
type Option int

// Inline runs a handler or a responder on the goroutine that reads the peer's link, which saves
// waking another one. It is for short functions that never block: while one runs, nothing else
// from that peer is read, and after some seconds the link is lost. So an inline function must not
// call Request, Connect, Dial or Close, nor Send or Broadcast unless their context limits the wait.
const Inline Option = 1

// Handle sets the handler of a subject's messages and replaces the previous one. Nil removes
// it. Messages without a handler are dropped. The error is [ErrSubject].
func (m *Mesh) Handle(subject string, h Handler, options ...Option) error {
	return m.setHandler(inbox.Key{Subject: subject}, h == nil, options, func(ctx context.Context, msg inbox.Message) ([]byte, error) {
		h(ctx, Message(msg))
		return nil, nil
	})
}

// Respond sets the responder of a subject's requests and replaces the previous one. Nil
// removes it. It is independent of the subject's [Handler]. The error is [ErrSubject].
func (m *Mesh) Respond(subject string, r Responder, options ...Option) error {
	return m.setHandler(inbox.Key{Subject: subject, Request: true}, r == nil, options, func(ctx context.Context, msg inbox.Message) ([]byte, error) {
		return r(ctx, Message(msg))
	})
}

func (m *Mesh) setHandler(key inbox.Key, remove bool, options []Option, f func(context.Context, inbox.Message) ([]byte, error)) error {
	if err := checkSubject(key.Subject); err != nil {
		return err
	}
	if remove {
		f = nil
	}
	m.links.Inbox.Handle(key, inbox.Handler{Func: f, Inline: slices.Contains(options, Inline)})
	return nil
}

// register sets the handlers in a field of Config.
func register[F Handler | Responder](field string, all map[string]F, inline []string, set func(string, F, ...Option) error) error {
	for subject, f := range all {
		var option Option
		if slices.Contains(inline, subject) {
			option = Inline
		}
		if err := set(subject, f, option); err != nil {
			return fmt.Errorf("mesh: Config.%s: %w", field, err)
		} else if f == nil {
			return fmt.Errorf("mesh: Config.%s[%q] is nil; want a function", field, subject)
		}
	}
	return nil
}

// Send sends a message to a node, which gets it at most once, and after the earlier ones of
// the same subject. Send returns once the message is queued; data may be used again then. While
// the queue is full, it waits until ctx is done. A message of more than about 64 KiB is queued in
// parts, so its sender waits until most of it has arrived. A name that stands for several linked
// nodes means the first of them in [Mesh.Peers].
//
// Its error is a [NodeError] with [ErrClosed], [ErrNoNode], [transport.ErrSelf], [ErrDown],
// [ErrTooLarge], [ErrSubject], or the cause of ctx, together with [ErrQueueFull] if Send has waited.
func (m *Mesh) Send(ctx context.Context, n transport.Node, subject string, data []byte) error {
	p, err := m.route(n)
	if err = cmp.Or(m.checkMessage(ctx, subject, data), err); err == nil {
		err = p.Link.Send(ctx, outbox.Wait, &wire.Message{Type: wire.TypeMessage, Subject: subject, Data: data})
	}
	return nodeError("send", n, err)
}

// Broadcast sends a message to every peer, as [Mesh.Send] does. A slow peer doesn't delay the
// others, but it delays the caller: Broadcast returns when the message is queued for all, and a
// frozen peer is given up only after Config.DownAfter. Use ctx to limit that wait. A peer that
// has no room by then misses the message.
//
// The error joins a [NodeError] for each peer that failed, or is [ErrClosed],
// [ErrTooLarge], [ErrSubject], or the cause of ctx if that was done before.
func (m *Mesh) Broadcast(ctx context.Context, subject string, data []byte) error {
	all := m.allPeers()
	if err := m.checkMessage(ctx, subject, data); err != nil || len(all) == 0 {
		return cmp.Or(err, context.Cause(m.ctx))
	}
	msg, errs := &wire.Message{Type: wire.TypeMessage, Subject: subject, Data: data}, make([]error, len(all))
	var slow sync.WaitGroup
	for i, p := range all {
		if p.Link.Send(ctx, outbox.NoWait, msg) != nil {
			slow.Go(func() { errs[i] = nodeError("send", p.Node, p.Link.Send(ctx, outbox.Wait, msg)) })
		}
	}
	slow.Wait()
	return errors.Join(errs...)
}

// Request sends a request to a node, and waits for the reply of its [Responder] until ctx is
// done. A request is handled at most once, and in no particular order with others or with
// messages. Names and data are treated as by [Mesh.Send].
//
// Its error is a [NodeError] with
//   - [ErrStopping], [ErrNoNode], [ErrQueueFull], [ErrNoHandler], [ErrOverloaded], [ErrSubject] or
//     [transport.ErrSelf]: the request wasn't handled, so it is safe to try another node. The
//     exception is ErrOverloaded for a large reply that this node had no room for;
//   - [ErrDown], [ErrClosed] or the cause of ctx: it may have been handled;
//   - [ErrTooLarge]: the request or the reply exceeds Config.MaxMessage of either node;
//   - a [RemoteError] or [ErrPanicked]: the responder has failed.
func (m *Mesh) Request(ctx context.Context, n transport.Node, subject string, data []byte) ([]byte, error) {
	var reply wire.Message
	p, err := m.route(n)
	if err = cmp.Or(m.checkMessage(ctx, subject, data), err); err == nil {
		reply, err = p.Link.Request(ctx, subject, data)
	}
	if err != nil || reply.Status != wire.StatusOK {
		return nil, nodeError("request", n, cmp.Or(err, replyError(reply)))
	}
	return reply.Data, nil
}

func replyError(reply wire.Message) error {
	switch reply.Status {
	case wire.StatusNoHandler:
		return ErrNoHandler
	case wire.StatusOverloaded:
		return ErrOverloaded
	case wire.StatusPanicked:
		return ErrPanicked
	case wire.StatusTooLarge:
		return fmt.Errorf("%w: the request for the other node, or the reply for one of the two", ErrTooLarge)
	default:
		return &RemoteError{Text: strings.ToValidUTF8(string(reply.Data[:min(len(reply.Data), wire.MaxText)]), "?")}
	}
}

func (m *Mesh) checkMessage(ctx context.Context, subject string, data []byte) error {
	if len(data) > m.cfg.MaxMessage {
		return fmt.Errorf("%w: %d bytes; Config.MaxMessage is %d", ErrTooLarge, len(data), m.cfg.MaxMessage)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return checkSubject(subject)
}

// route returns the peer that a name means.
func (m *Mesh) route(n transport.Node) (*peers.Peer, error) {
	if p := m.peers.Cached(n); p != nil {
		return p, nil
	}
	if p := locked(m, func() *peers.Peer { return m.peers.Route(n) }); p != nil {
		return p, nil
	}
	if m.self.Load().Has(peers.Canonical(n).Addr()) {
		return nil, transport.ErrSelf
	}
	return nil, cmp.Or(context.Cause(m.ctx), ErrNoNode)
}

// Stats count what has happened since Listen.
type Stats struct {
	// Handshakes counts the connections that this node has dialled for links and on which both
	// sides proved themselves, including those that turned out to be duplicates.
	Handshakes int64
	// Dropped counts received messages that exceeded Config.ReceiveQueue, ReceiveLarge or
	// MaxMessage, or whose peer was already down.
	Dropped int64
	// Unhandled counts received messages whose subject had no [Handler].
	Unhandled int64
	// Overloaded counts received requests that were refused with [ErrOverloaded].
	Overloaded int64
}

// Stats returns the current counts. It may be called after Close, too.
func (m *Mesh) Stats() Stats {
	in := m.links.Inbox
	return Stats{Handshakes: m.dialer.Handshakes.Load(), Dropped: in.Dropped.Load(), Unhandled: in.Unhandled.Load(), Overloaded: in.Overloaded.Load()}
}
