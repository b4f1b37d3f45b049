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
package mesh
