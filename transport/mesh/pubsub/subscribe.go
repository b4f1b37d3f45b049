package pubsub

import (
	"context"
	"crypto/x509"
	"fmt"
	"runtime/debug"
	"slices"
	"sync/atomic"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/inbox"
)

// A Message is what a node has published.
type Message struct {
	// From is the publisher, which may be this node.
	From transport.Node
	// Topic is the topic that it was published to.
	Topic string
	// Data is shared by this node's subscribers, so don't change it. Copy it to keep it for long,
	// because it may share its memory with other messages.
	Data []byte
	// Header and Certificate are as in [mesh.Message]. They are shared, too.
	Header      map[string]string
	Certificate *x509.Certificate
}

// A Gap reports that messages may be missing. It isn't known which topics they had, so all
// subscribers of a node get it.
type Gap struct {
	// From is the publisher whose messages may be missing, which may be this node.
	From transport.Node
	// Topic is the topic of the subscription.
	Topic string
}

// A Subscriber receives what is published to a topic. Its functions are called like a
// [mesh.Handler]: one call at a time and in order for each publishing node, but for several nodes
// at once. A panic is logged, and doesn't affect other subscribers.
type Subscriber struct {
	// Message is called for each message. It is required. ctx is that of a [mesh.Handler].
	Message func(ctx context.Context, m Message)
	// Gap is called where messages may be missing. Nil ignores gaps.
	Gap func(g Gap)
}

// A Subscription is one subscriber of one topic.
type Subscription struct {
	pubsub     *PubSub
	topic      string
	subscriber Subscriber
	closed     atomic.Bool
}

// Subscribe passes the topic's messages to s. From now until this node begins to stop, s gets each message or
// a [Gap] in its place. If this node hasn't joined yet, s gets one gap when it has. Topics match exactly.
//
// All topics of a publisher share one backlog, so a slow subscriber delays the other subscribers on its node.
// A subscriber that publishes into a full backlog may wait for itself, and then gets a gap.
//
// Subscribe fails with [ErrTopic], with [ErrClosed], or if s.Message is nil.
func (p *PubSub) Subscribe(topic string, s Subscriber) (*Subscription, error) {
	if s.Message == nil {
		return nil, fmt.Errorf("pubsub: Subscriber.Message for topic %q is nil; want a function", topic)
	}

	p.mu.Lock()
	defer p.mu.Unlock()
	if err := p.check(topic); err != nil {
		return nil, err
	}

	sub := &Subscription{pubsub: p, topic: topic, subscriber: s}
	p.topics[topic] = p.topics[topic].with(sub)
	if s.Gap != nil {
		p.wantGaps = p.wantGaps.with(sub)
	}
	return sub, nil
}

// Close ends the subscription. It doesn't wait, so a subscriber may call it; one more call for each
// publishing node may be under way when it returns. It may be called again.
func (s *Subscription) Close() {
	p := s.pubsub
	p.mu.Lock()
	defer p.mu.Unlock()
	if s.closed.Swap(true) || p.closed.Load() {
		return
	}

	p.topics[s.topic] = p.topics[s.topic].afterClose()
	if len(p.topics[s.topic].subs) == 0 {
		delete(p.topics, s.topic)
	}
	if s.subscriber.Gap != nil {
		p.wantGaps = p.wantGaps.afterClose()
	}
}

// A list holds subscriptions in the order of their start. The elements of subs never change, so a
// copy may be read without a lock.
type list struct {
	subs   []*Subscription
	closed int // how many of them are closed
}

func (l list) with(s *Subscription) list { return list{append(l.subs, s), l.closed} }

// afterClose notes that one more subscription is closed. It removes them only once they are half
// of the list, or else closing all would take quadratic time.
func (l list) afterClose() list {
	l.closed++
	if 2*l.closed < len(l.subs) {
		return l
	}
	return list{subs: slices.DeleteFunc(slices.Clone(l.subs), func(s *Subscription) bool { return s.closed.Load() })}
}

func (p *PubSub) hasSubscribers(topic string) bool {
	p.mu.RLock()
	defer p.mu.RUnlock()
	return len(p.topics[topic].subs) > 0
}

// A receiver is the topics.Receiver of a PubSub, which keeps these methods out of its API.
type receiver struct{ *PubSub }

func (p receiver) Receive(ctx context.Context, topic []byte, m *inbox.Message) {
	p.mu.RLock()
	subs := p.topics[string(topic)].subs
	p.mu.RUnlock()

	callAll(subs, func(s *Subscription) {
		s.subscriber.Message(ctx, Message{
			From: m.From, Topic: s.topic, Data: m.Data, Header: m.Header, Certificate: m.Certificate,
		})
	})
}

func (p receiver) Gap() func(from transport.Node) {
	p.mu.RLock()
	subs := p.wantGaps.subs
	p.mu.RUnlock()
	if len(subs) == 0 {
		return nil
	}

	return func(from transport.Node) {
		callAll(subs, func(s *Subscription) { s.subscriber.Gap(Gap{From: from, Topic: s.topic}) })
	}
}

// callAll calls f for each open subscription. A panic is held back until all have had their
// turn, and then passed on to the mesh, which logs it.
func callAll(subs []*Subscription, f func(*Subscription)) {
	var panicked error
	for _, s := range subs {
		if err := s.call(f); err != nil {
			panicked = err
		}
	}

	if panicked != nil {
		panic(panicked)
	}
}

func (s *Subscription) call(f func(*Subscription)) (panicked error) {
	if s.closed.Load() || s.pubsub.closed.Load() {
		return nil
	}

	defer func() {
		if r := recover(); r != nil {
			panicked = fmt.Errorf("pubsub: a subscriber of %q: %v\n%s", s.topic, r, debug.Stack())
		}
	}()
	f(s)
	return nil
}
