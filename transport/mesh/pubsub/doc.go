// Package pubsub delivers messages to the subscribers of a topic, on all nodes of a mesh.
//
//	ps, err := pubsub.New(sup.Mesh())
//	…
//	sub, err := ps.Subscribe("changed", pubsub.Subscriber{
//		Message: func(_ context.Context, m pubsub.Message) { cache.Delete(string(m.Data)) },
//		Gap:     func(pubsub.Gap) { cache.Clear() },
//	})
//	…
//	err = ps.Publish(ctx, "changed", []byte("user/42"))
//
// # What a subscriber can rely on
//
// A subscriber gets each node's messages at most once, in the order in which that node published
// them. Wherever some may be missing, it gets a [Gap] in their place: after a send that failed or
// was skipped, when the link with the publisher ends, and when a new link begins. A gap gets
// through even if the queues are full. Nothing is stored or sent again.
//
// A silent link ends after mesh.Config.DownAfter, so the first gap of a partition comes that late.
// The second comes when the partition has healed; in between, a cache can become stale again.
// Nodes don't forward messages, so nothing is heard of a node that is never linked with this one.
//
// # Costs
//
// Every message goes to every linked node, which looks up its own subscribers. So subscribing
// takes effect immediately and causes no traffic, and a topic for each of 100,000 users is fine.
//
// All topics share one queue for each publishing node. A slow subscriber delays that node's
// other topics here, and then makes its Publish wait. Hand slow work, such as writing to a
// client's connection, to a goroutine with a queue of its own.
//
// # On the wire
//
// A message is a mesh message to [Subject]: one byte with the topic's length, the topic, and the
// data. A gap is a notice to that subject.
package pubsub
