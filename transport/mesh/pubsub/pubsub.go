package pubsub

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// Subject is the mesh subject that carries all topics. Don't use it for anything else.
const Subject = "$pubsub"

const (
	maxTopic  = 255
	maxPooled = 64 << 10 // larger buffers aren't kept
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
	mesh    *mesh.Mesh
	buffers sync.Pool // of *[]byte
	closed  atomic.Bool

	mu       sync.RWMutex
	topics   map[string]list
	wantGaps list // the subscriptions of all topics that have a Gap function
}

// New returns the PubSub of a mesh. Call it once on every node; a node without one logs the
// messages that it drops. It fails if m is nil or has a PubSub already.
func New(m *mesh.Mesh) (*PubSub, error) {
	if m == nil {
		return nil, errors.New("pubsub: the mesh is nil; topics work only with the mesh transport")
	}

	p := &PubSub{mesh: m, topics: map[string]list{}}
	p.buffers.New = func() any { return new([]byte) }

	switch err := m.Handle(Subject, p.receive, mesh.Exclusive, mesh.LinkNotices); {
	case errors.Is(err, mesh.ErrSubjectTaken):
		return nil, fmt.Errorf("pubsub: this mesh has a PubSub already; share that one: %w", err)
	case err != nil:
		return nil, fmt.Errorf("pubsub: %w", err)
	}
	return p, nil
}

// Close ends all subscriptions as [Subscription.Close] does, and leaves the mesh open. It may be
// called again. A program that stops needn't call it: a PubSub has no goroutines, and closing the
// mesh first delivers the messages that are on their way. After Close, new links no longer begin
// with a [Gap] from this node.
func (p *PubSub) Close() {
	if p.closed.Swap(true) {
		return
	}
	_ = p.mesh.Handle(Subject, nil) // the subject is valid

	p.mu.Lock()
	defer p.mu.Unlock()
	p.topics, p.wantGaps = nil, list{}
}

// Publish sends data to the topic's subscribers on this node and on all linked nodes. It returns
// once the message is queued for all of them; data may be used again then. Like [mesh.Mesh.Send],
// it waits for a node whose subscribers are behind, until ctx is done or they have taken nothing
// for mesh.Config.DownAfter. The other nodes get their copies meanwhile.
//
// A topic has 1 to 255 bytes of any kind, which count toward mesh.Config.MaxMessage. The error is
// [ErrTopic], [ErrClosed], or that of [mesh.Mesh.Broadcast], which names the nodes that miss the
// message. Their subscribers get a [Gap]. Publishing again would repeat the message on the others.
func (p *PubSub) Publish(ctx context.Context, topic string, data []byte) error {
	frame, err := p.encode(topic, data)
	if err != nil {
		return err
	}
	defer p.recycle(frame)

	if p.hasSubscribers(topic) {
		err = p.mesh.BroadcastAll(ctx, Subject, *frame)
	} else {
		err = p.mesh.Broadcast(ctx, Subject, *frame)
	}

	switch {
	case err == nil:
	case errors.Is(context.Cause(ctx), err): // any nodes that it names are those of another call
		p.reportGap(p.allNodes())
	default:
		p.reportGap(p.missedBy(err))
	}
	return err
}

// TryPublish is like [PubSub.Publish], but never waits. It skips the nodes that are behind, which
// may include this one, and returns them. Their subscribers get a [Gap].
//
// The error is [ErrTopic], [ErrClosed], or that of [mesh.Mesh.TryBroadcast], which takes at most
// 1 MiB. No node gets the message then.
func (p *PubSub) TryPublish(topic string, data []byte) (skipped []transport.Node, err error) {
	frame, err := p.encode(topic, data)
	if err != nil {
		return nil, err
	}
	defer p.recycle(frame)

	skipped, err = p.mesh.TryBroadcast(Subject, *frame)
	if err != nil {
		p.reportGap(p.allNodes())
		return nil, err
	}

	if p.hasSubscribers(topic) {
		self := p.mesh.Self()
		if err := p.mesh.TrySend(self, Subject, *frame); err != nil {
			skipped = append(skipped, self)
		}
	}
	p.reportGap(skipped)
	return skipped, nil
}

// missedBy returns the nodes that a failed broadcast hasn't reached.
func (p *PubSub) missedBy(err error) (nodes []transport.Node) {
	if joined, ok := err.(interface{ Unwrap() []error }); ok {
		for _, err := range joined.Unwrap() {
			if failed, ok := errors.AsType[*mesh.NodeError](err); ok {
				nodes = append(nodes, failed.Node)
			}
		}
	}
	if len(nodes) > 0 {
		return nodes
	}
	return p.allNodes() // the broadcast has failed as a whole
}

func (p *PubSub) allNodes() (nodes []transport.Node) {
	for _, peer := range p.mesh.Snapshot().Links {
		nodes = append(nodes, peer.Node)
	}
	return append(nodes, p.mesh.Self())
}

func (p *PubSub) reportGap(nodes []transport.Node) {
	for _, n := range nodes {
		_ = p.mesh.Notify(n, Subject) // fails only if the link ends, which is a gap, too
	}
}

// encode returns a message for the mesh, which the caller recycles.
func (p *PubSub) encode(topic string, data []byte) (*[]byte, error) {
	if err := p.check(topic); err != nil {
		return nil, err
	}

	frame := p.buffers.Get().(*[]byte)
	*frame = append((*frame)[:0], byte(len(topic)))
	*frame = append(*frame, topic...)
	*frame = append(*frame, data...)
	return frame, nil
}

func (p *PubSub) recycle(frame *[]byte) {
	if cap(*frame) <= maxPooled {
		p.buffers.Put(frame)
	}
}

func decode(frame []byte) (topic, data []byte, ok bool) {
	if len(frame) == 0 || len(frame) <= int(frame[0]) {
		return nil, nil, false
	}
	end := 1 + int(frame[0])
	return frame[1:end], frame[end:], true
}

func (p *PubSub) check(topic string) error {
	if p.closed.Load() {
		return ErrClosed
	}
	if topic == "" || len(topic) > maxTopic {
		return fmt.Errorf("%w: %.40q has %d bytes; want 1 to %d", ErrTopic, topic, len(topic), maxTopic)
	}
	return nil
}
