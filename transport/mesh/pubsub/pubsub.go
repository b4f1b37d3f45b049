package pubsub

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/libcluster-go/cluster/transport/mesh/internal/link"
	"github.com/libcluster-go/cluster/transport/mesh/internal/topics"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

var (
	// ErrTopic means that a topic is empty or too long.
	ErrTopic = errors.New("pubsub: invalid topic")
	// ErrClosed means that [PubSub.Close] has been called.
	ErrClosed = errors.New("pubsub: closed")
)

// A PubSub has the topics of one node. Its methods may be called from any goroutine, including
// from subscribers.
type PubSub struct {
	hub    *topics.Hub
	closed atomic.Bool

	mu       sync.RWMutex
	topics   map[string]list
	wantGaps list // the subscriptions of all topics that have a Gap function
}

// New returns the PubSub of a mesh. Call it once on every node; a node without one logs the
// messages that it drops. It fails if m is nil or closed, or has a PubSub already.
func New(m *mesh.Mesh) (*PubSub, error) {
	if m == nil {
		return nil, fmt.Errorf("pubsub: %w", mesh.ErrNoMesh)
	}

	p := &PubSub{hub: topics.Of(m), topics: map[string]list{}}
	if err := p.hub.Attach(receiver{p}); err != nil {
		return nil, err
	}
	return p, nil
}

// Close ends all subscriptions as [Subscription.Close] does, and leaves the mesh open. It may be
// called again. A program that stops needn't call it: a PubSub has no goroutines, and closing the
// mesh first delivers the messages that are on their way.
func (p *PubSub) Close() {
	if p.closed.Swap(true) {
		return
	}
	p.hub.Detach()

	p.mu.Lock()
	defer p.mu.Unlock()
	p.topics, p.wantGaps = nil, list{}
}

// Publish sends data to the topic's subscribers on this node and on all linked nodes. Nil means that the
// message was accepted, and data may be used again. An error means that no node gets the message.
//
// Publish keeps up to 32 MiB for nodes that are behind, and waits only when that backlog is full. ctx limits
// that wait. A node that takes 256 KiB within half a second then sets the pace. A slower one loses its
// backlog: its subscribers get a [Gap], and the mesh logs a warning.
//
// A topic has 1 to 255 bytes of any kind, and data at most 1 MiB. For larger messages, or to wait for slow
// nodes, use Broadcast. The error is [ErrTopic] or [ErrClosed], or wraps [mesh.ErrClosed],
// [mesh.ErrTooLarge] or the cause of ctx.
func (p *PubSub) Publish(ctx context.Context, topic string, data []byte, options ...mesh.SendOption) (err error) {
	if err := p.check(topic); err != nil {
		return err
	}

	pub := topics.Publication{Topic: topic, Data: data, Local: p.hasSubscribers(topic)}
	if t := p.hub.Tracer(); t != nil || len(options) > 0 {
		var done func(error)
		pub.Header, done, err = link.BeginOperation(ctx, t, link.Operation{Kind: "publish", Subject: topic}, options)
		defer func() { done(err) }()
		if err != nil {
			return err
		}
	}
	return p.hub.Publish(ctx, &pub)
}

func (p *PubSub) check(topic string) error {
	if p.closed.Load() {
		return ErrClosed
	}
	if topic == "" || len(topic) > wire.MaxSubject {
		return fmt.Errorf("%w: %.40q has %d bytes; want 1 to %d", ErrTopic, topic, len(topic), wire.MaxSubject)
	}
	return nil
}
