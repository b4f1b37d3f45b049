package mesh

import (
	"context"

	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/transport"
)

// A Subscriber receives what is published to a topic. Its functions are called like a [Handler]: one call at a
// time and in order for each publishing node, but for several nodes at once.
type Subscriber struct {
	// Message is called for each message. It is required.
	Message func(ctx context.Context, msg Message)

	// Gap is called when messages from a node may be missing, so that the subscriber can reload its data. The mesh
	// doesn't know the topics of the missing messages, so it calls Gap for all subscribers on this node. Nil ignores
	// gaps.
	//
	// If reloading is slow, do it in another goroutine. Later messages wait until Gap returns, so they could fill the
	// publisher's backlog and cause the next gap.
	Gap func(from transport.Node)
}

// Subscribe passes the messages of a topic to s, until unsubscribe is called or this node begins to stop. Nothing is
// stored or sent again. Instead, s.Gap is called whenever messages may be missing:
//
//   - when this node joins the cluster after the subscription was made (the argument is then this node itself);
//   - when the link with a publisher is lost or doesn't come up, and possibly again when it is back;
//   - when a publisher has dropped messages, because this node was too slow; see [Mesh.Publish].
//
// All topics of a publisher share one backlog, so a slow subscriber delays the other subscribers on its node.
// Hand slow work to another goroutine. If messages wait for 10 seconds, a warning names the topic that holds them up.
// A subscriber that publishes into a full backlog may wait for itself, and then gets a gap.
//
// Topics match exactly. Subscribing causes no traffic, so a topic for each of 100,000 users is fine.
// unsubscribe ends the subscription, and doesn't wait for calls that are in flight.
//
// Subscribe fails with [ErrSubject], with [ErrClosed], or if s.Message is nil.
func (m *Mesh) Subscribe(topic string, s Subscriber) (unsubscribe func(), err error) {
	return hidden.Get(m).Subscribe(topic, s)
}

// Publish sends data to the topic's subscribers on all nodes, including this one. If Publish returns nil, the message
// was accepted, and you may reuse data. An error means that no node gets the message.
//
// Publish waits only when slow nodes have filled its backlog of 32 MiB; ctx limits that wait. A node that is stuck,
// or takes less than about 512 KiB per second, loses its backlog instead. Its subscribers then get a gap; see
// [Subscriber].
//
// Every message goes to every node, even to nodes that don't subscribe to the topic. A topic has 1 to 255 bytes, and
// data may have up to 1 MiB. For larger messages, or to wait for slow nodes, use [Mesh.Broadcast]. The error wraps
// [ErrSubject], [ErrTooLarge], [ErrClosed], or the cause of ctx.
func (m *Mesh) Publish(ctx context.Context, topic string, data []byte, options ...SendOption) error {
	return hidden.Get(m).Publish(ctx, topic, data, options...)
}
