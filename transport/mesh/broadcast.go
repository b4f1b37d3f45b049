package mesh

import (
	"context"
	"errors"
	"sync"

	"github.com/libcluster-go/cluster/transport/mesh/internal/flow"
	"github.com/libcluster-go/cluster/transport/mesh/internal/link"
	"github.com/libcluster-go/cluster/transport/mesh/internal/peers"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// Broadcast sends a message to every peer, as [Mesh.Send] does. It leaves out this node, and peers
// that are closing. A slow peer doesn't delay the others' copies, but it delays the caller:
// Broadcast returns when the message is queued for all. Use ctx to limit that wait. Package pubsub
// keeps a backlog for a slow peer instead.
//
// The error joins a [NodeError] for each peer that misses the message, or is [ErrClosed],
// [ErrTooLarge], [ErrSubject], or the cause of ctx if ctx was already done.
func (m *Mesh) Broadcast(ctx context.Context, subject string, data []byte, options ...SendOption) (err error) {
	msg := &wire.Message{Type: wire.TypeMessage, Subject: subject, Data: data}
	if t := m.tracer(); t != nil || len(options) > 0 {
		var done func(error)
		op := link.Operation{Kind: "send", Subject: subject}
		msg.Header, done, err = link.BeginOperation(ctx, t, op, options)
		defer func() { done(err) }()
		if err != nil {
			return err
		}
	}

	all, err := m.prepareAll(ctx, subject, data)
	if err != nil {
		return err
	}

	var slow []*peers.Peer
	for _, p := range all {
		if err := p.Link.Send(ctx, flow.NoWait, msg); err != nil {
			slow = append(slow, p)
		}
	}

	if len(slow) == 0 {
		return nil
	}
	return m.sendToSlow(ctx, slow, *msg)
}

// sendToSlow waits for all peers at once.
func (m *Mesh) sendToSlow(ctx context.Context, slow []*peers.Peer, msg wire.Message) error {
	errs := make([]error, len(slow))
	send := func(i int) {
		err := slow[i].Link.Send(ctx, flow.Wait, &msg)

		// ErrQueueFull comes with the cause of ctx, which may be another call's ErrStopping.
		closing := errors.Is(err, ErrStopping) && !errors.Is(err, ErrQueueFull)
		if !closing {
			errs[i] = m.sendError("send", slow[i].Node, err)
		}
	}

	var sends sync.WaitGroup
	for i := 1; i < len(slow); i++ {
		sends.Go(func() { send(i) })
	}
	send(0) // usually the only one
	sends.Wait()
	return errors.Join(errs...)
}
