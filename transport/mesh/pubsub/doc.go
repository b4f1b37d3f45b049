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
// them. Nothing is stored or sent again. Wherever messages may be missing, the subscriber gets a [Gap] in
// their place:
//
//   - when the publisher has dropped this node's backlog, because it was full or the publisher stopped;
//   - when this node has joined, if the subscription was made before that;
//   - when the link with the publisher is lost, and again when it is back, if more may be missing by then;
//   - when a member hasn't been linked with this node for 2 seconds, and again when that member links or
//     leaves;
//   - when a ready member is gone without ever having been linked with this node.
//
// A gap gets through even if the queues are full. A rollout causes only the gap of joining, as long as nodes
// publish only once they are ready, and their backlog is sent before they stop.
//
// A silent link ends after mesh.Config.DownAfter, so the first gap of a partition comes that late.
// The second comes when the partition has healed; in between, a cache can become stale again.
// Nodes don't forward messages. So the messages of a member that never links with this node are lost. They
// cause a gap only if that member is ready for about a second, or exists for 2 seconds.
//
// # Costs
//
// Every message goes to every linked node, which looks up its own subscribers. So subscribing
// takes effect immediately and causes no traffic, and a topic for each of 100,000 users is fine.
//
// All topics share one queue for each publishing node. A slow subscriber delays that node's
// other topics here. Hand slow work, such as writing to a
// client's connection, to a goroutine with a queue of its own.
package pubsub
