package mesh

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/flow"
	"github.com/libcluster-go/cluster/transport/mesh/internal/link"
	"github.com/libcluster-go/cluster/transport/mesh/internal/peers"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// Send sends a message to a node, which may be this one. If Send returns nil, the message reaches
// its [Handler] once, after the earlier ones of the same subject, or else the link goes down with
// a reason other than "left". Only a subject without a handler drops messages. If Send
// fails, the message is never handled.
//
// Send returns once the message is queued; data may be used again then. If the handler is behind
// by Config.ReceiveQueue, or the network by 64 KiB, it waits until ctx is done. If the
// handler takes nothing for Config.DownAfter, Send fails with [ErrStalled]. Later calls fail
// without a wait while the queue stays full. So handlers that send to each other in a cycle can't block
// forever.
//
// A message of more than about 64 KiB is queued in parts, so its sender waits until most of it has
// arrived. If n leads to several linked nodes, the message goes to the node whose own name sorts first.
//
// The error is a [NodeError] with [ErrClosed], [ErrNoNode], [ErrStopping], [ErrDown], [ErrStalled],
// [ErrTooLarge], [ErrSubject], or the cause of ctx, together with [ErrQueueFull] if Send has waited.
func (m *Mesh) Send(ctx context.Context, n transport.Node, subject string, data []byte, options ...SendOption) (err error) {
	msg := &wire.Message{Type: wire.TypeMessage, Subject: subject, Data: data}
	if t := m.tracer(); t != nil || len(options) > 0 {
		var done func(error)
		op := link.Operation{Kind: "send", Node: n, Subject: msg.Subject}
		msg.Header, done, err = link.BeginOperation(ctx, t, op, options)
		defer func() { done(err) }()
	}

	var l *link.Link
	if err == nil {
		l, err = m.prepare(ctx, n, msg.Subject, msg.Data)
	}
	if err == nil {
		err = l.Send(ctx, flow.Wait, msg)
	}
	return m.sendError("send", n, err)
}

// Request sends a request to a node, which may be this one, and waits for the reply of its
// [Responder] until ctx is done. The responder's context ends with ctx. If that node's Config.MaxRequests
// is reached, Request waits for its turn. A request is handled at most once, and may overtake other
// requests and messages. Names and data are treated as by [Mesh.Send].
//
// The error is a [NodeError] with a cause that Send lists, [ErrNoHandler], [ErrPanicked] or a
// [RemoteError]. [ErrTooLarge] may be about the reply. [NotHandled] reports whether a retry is safe.
func (m *Mesh) Request(
	ctx context.Context, n transport.Node, subject string, data []byte, options ...SendOption,
) (_ []byte, err error) {
	msg := &wire.Message{Type: wire.TypeRequest, Subject: subject, Data: data}
	if t := m.tracer(); t != nil || len(options) > 0 {
		var done func(error)
		op := link.Operation{Kind: "request", Node: n, Subject: subject}
		msg.Header, done, err = link.BeginOperation(ctx, t, op, options)
		defer func() { done(err) }()
	}

	var l *link.Link
	if err == nil {
		l, err = m.prepare(ctx, n, subject, data)
	}
	if err != nil {
		return nil, m.sendError("request", n, err)
	}

	reply, sent, err := l.Request(ctx, msg)
	switch {
	case !sent:
		return nil, m.sendError("request", n, err)
	case err != nil:
		return nil, nodeError("request", n, err)
	case reply.Status == wire.StatusNoHandler:
		return nil, m.sendError("request", n, ErrNoHandler)
	case reply.Status != wire.StatusOK:
		return nil, nodeError("request", n, replyError(reply))
	}
	return reply.Data, nil
}

// NotHandled reports whether err is from a request or a message that certainly wasn't handled
// and never will be: it wasn't sent, or the node has refused it. It is then safe to try again, on
// any node. False means that it may have been handled. If err joins several errors, all of them
// must qualify. For a broadcast, the answer is only about the nodes that its error names.
func NotHandled(err error) bool {
	switch err := err.(type) { //nolint:errorlint // errors.As would find only the first
	case *NodeError:
		return err.notHandled
	case interface{ NotHandled() bool }: // from package rpc
		return err.NotHandled()
	case interface{ Unwrap() error }:
		return NotHandled(err.Unwrap())
	case interface{ Unwrap() []error }:
		all := err.Unwrap()
		return len(all) > 0 && !slices.ContainsFunc(all, func(e error) bool { return !NotHandled(e) })
	}
	return false
}

// sendError returns the error for something that reaches no handler, or nil if err is nil.
func (m *Mesh) sendError(op string, n transport.Node, err error) error {
	if err == nil {
		return nil
	}
	if errors.Is(err, ErrQueueFull) {
		m.unsent.Add(1)
	}
	return &NodeError{Op: op, Node: n, Err: err, notHandled: true}
}

func replyError(reply link.Reply) error {
	switch reply.Status {
	case wire.StatusPanicked:
		return ErrPanicked
	case wire.StatusTooLarge:
		return fmt.Errorf("%w: the reply exceeds Config.MaxMessage of one of the two nodes", ErrTooLarge)
	case wire.StatusError:
		f, err := wire.DecodeFailure(reply.Data)
		if err != nil {
			return err
		}
		return &RemoteError{Code: ErrorCode(f.Code), Text: strings.ToValidUTF8(f.Text, "?")}
	default:
		return &RemoteError{Text: fmt.Sprintf("status %d, which this version doesn't know", reply.Status)}
	}
}

// prepare checks a message, and returns the link for it.
func (m *Mesh) prepare(ctx context.Context, n transport.Node, subject string, data []byte) (*link.Link, error) {
	if err := m.checkMessage(ctx, subject, data); err != nil {
		return nil, err
	}

	p, err := m.route(n)
	switch {
	case err == nil:
		return p.Link, nil
	case errors.Is(err, transport.ErrSelf):
		return m.openLoopback()
	}
	return nil, err
}

// prepareAll checks a message, and returns the peers of a broadcast.
func (m *Mesh) prepareAll(ctx context.Context, subject string, data []byte) ([]*peers.Peer, error) {
	if err := m.checkMessage(ctx, subject, data); err != nil {
		return nil, err
	}

	all := m.allPeers()
	if len(all) == 0 {
		return nil, context.Cause(m.ctx)
	}
	return all, nil
}

func (m *Mesh) checkMessage(ctx context.Context, subject string, data []byte) error {
	if m == nil {
		return ErrNoMesh
	}
	if len(data) > m.cfg.MaxMessage {
		return fmt.Errorf("%w: %d bytes; Config.MaxMessage is %d", ErrTooLarge, len(data), m.cfg.MaxMessage)
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return checkSubject(subject)
}

// route returns the peer that a name refers to, or transport.ErrSelf if it refers to this node.
func (m *Mesh) route(n transport.Node) (*peers.Peer, error) {
	if n == m.Self() {
		return nil, transport.ErrSelf
	}
	if p := m.peers.Cached(n); p != nil {
		return p, nil
	}

	switch p := locked(m, func() *peers.Peer { return m.peers.Route(n) }); {
	case p != nil:
		return p, nil
	case m.self.Load().Has(peers.Canonical(n).Addr()):
		return nil, transport.ErrSelf
	case m.ctx.Err() != nil:
		return nil, context.Cause(m.ctx)
	}
	return nil, ErrNoNode
}
