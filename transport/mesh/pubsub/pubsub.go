package pubsub

import (
	"context"
	"errors"
	"fmt"
	"math"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/libcluster-go/cluster/transport/mesh/internal/link"
	"github.com/libcluster-go/cluster/transport/mesh/internal/topics"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

const defaultMaxWait = 100 * time.Millisecond

var (
	// ErrTopic means that a topic is empty or too long.
	ErrTopic = errors.New("pubsub: invalid topic")
	// ErrClosed means that [PubSub.Close] has been called.
	ErrClosed = errors.New("pubsub: closed")
)

// An Option changes a [PubSub].
type Option func(*PubSub)

// Forever makes [MaxWait] wait without a limit.
const Forever time.Duration = math.MaxInt64

// MaxWait sets how long [PubSub.Publish] waits for a node before it skips it. It must be positive,
// and the default is 100 ms. A large message gets that time again for each full MiB.
//
// With [Forever], no node is skipped while it is linked. The slowest subscriber then sets the speed
// for all, and a dead host holds up Publish for mesh.Config.DownAfter.
func MaxWait(d time.Duration) Option { return func(p *PubSub) { p.maxWait = d } }

// A PubSub has the topics of one node. Its methods may be called from any goroutine, including
// from subscribers.
type PubSub struct {
	hub     *topics.Hub
	maxWait time.Duration
	closed  atomic.Bool

	mu       sync.RWMutex
	topics   map[string]list
	wantGaps list // the subscriptions of all topics that have a Gap function
}

// New returns the PubSub of a mesh. Call it once on every node; a node without one logs the
// messages that it drops. It fails if m is nil or closed, or has a PubSub already.
func New(m *mesh.Mesh, options ...Option) (*PubSub, error) {
	if m == nil {
		return nil, fmt.Errorf("pubsub: %w", mesh.ErrNoMesh)
	}

	p := &PubSub{hub: topics.Of(m), maxWait: defaultMaxWait, topics: map[string]list{}}
	for _, option := range options {
		option(p)
	}
	if p.maxWait <= 0 {
		return nil, fmt.Errorf("pubsub: MaxWait is %s; want a positive time, or Forever", p.maxWait)
	}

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

// Publish sends data to the topic's subscribers on this node and on all linked nodes. It returns
// once the message is queued for all of them; data may be used again then.
//
// Publish waits for a node whose subscribers or network are behind, but for no longer than
// [MaxWait]. The other nodes get their copies meanwhile. Then that node is skipped until it has
// caught up. Skipping is not an error: its subscribers get a [Gap], and the mesh logs a warning.
//
// A topic has 1 to 255 bytes of any kind, which count toward mesh.Config.MaxMessage. The error is
// [ErrTopic] or [ErrClosed], or wraps [mesh.ErrClosed], [mesh.ErrTooLarge] or the cause of ctx. If the
// error joins [mesh.NodeError] values, only those nodes have missed the message. They get a Gap if any
// other node has received it. Publishing again would deliver it twice to the other nodes.
func (p *PubSub) Publish(ctx context.Context, topic string, data []byte, options ...mesh.SendOption) (err error) {
	if err := p.check(topic); err != nil {
		return err
	}

	pub := topics.Publication{Topic: topic, Data: data, Local: p.hasSubscribers(topic), MaxWait: p.maxWait}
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
