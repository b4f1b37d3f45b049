// Package mesh lets the nodes of a cluster talk to each other. The mesh is the default transport: each node
// has one encrypted TCP connection, a link, with every other node.
//
// A supervisor makes the mesh, keeps its links up, and closes it. Get it from Supervisor.Mesh of package
// cluster, and pass a [Config] to cluster.WithMesh if the defaults don't suit you.
//
//	m := sup.Mesh()
//	m.Handle("greet", func(ctx context.Context, msg mesh.Message) { … })
//	err = m.Send(ctx, "10.0.0.2:4370", "greet", []byte("hello"))
//
// There are four ways to talk:
//
//   - A message goes to one node with [Mesh.Send], or to all peers with [Mesh.Broadcast]. A slow [Handler]
//     makes its senders wait.
//   - A request waits for the reply of a [Responder]; see [Mesh.Request]. Package rpc adds types, and calls
//     the owner of a key.
//   - A publication goes to the subscribers of a topic on all nodes; see [Mesh.Publish]. A stuck subscriber
//     loses messages, and is told so.
//   - A stream is a [net.Conn], for code such as gRPC or Raft; see [Mesh.Dial].
//
// Nodes authenticate with a shared secret, so no certificates are needed. Each link uses TLS 1.3, and both
// ends prove over it that they know the secret. SPEC.md describes the protocol.
//
// # Limits of topics
//
// If a node can't take a publication immediately, [Mesh.Publish] keeps the publication in a backlog. That applies to
// the publishing node itself, too. The backlog holds 32 MiB, and stores each publication only once, however many nodes
// wait for it. So a burst, a slow link or a short outage loses nothing. Requests don't wait behind the backlog.
//
// When the backlog is full, Publish waits for the nodes that are behind. What happens next depends on their speed:
//
//   - If a node takes 256 KiB within 500 ms, Publish slows down to that node's pace. The publisher logs a warning if
//     this goes on.
//   - A slower node loses its part of the backlog. Its subscribers get a gap, which is a notice that messages may be
//     missing. Publish doesn't wait for that node again until the node has taken 256 KiB.
//
// With little traffic, the backlog takes hours to fill. Until it is full, a stuck subscriber causes only a warning.
//
// [Mesh.Subscribe] lists the causes of gaps. A link that doesn't come up causes a gap after 2 seconds. In a rollout,
// each new node gets one gap when it joins. The rollout causes no other gaps, as long as nodes publish only once they
// are ready.
//
// In two cases, messages can be missing without a gap:
//
//   - The publisher was a member for less than a second, and never linked with this node.
//   - The publisher stopped without ever having reached the other nodes, so they don't know that it has run.
//
// A node that stops keeps sending its backlog for 5 seconds. Subscribers get a gap for whatever is left. Publications
// never make a stop fail. But on a link that is slower than about 1 Mbit/s, they can delay the node's last frame so
// much that the peer reports a lost link instead of a graceful leave.
package mesh
