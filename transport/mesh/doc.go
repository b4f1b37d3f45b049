// Package mesh is the default transport: an authenticated, encrypted full mesh
// over TCP, in which every node has one link with every other.
//
//	m, err := mesh.Listen(mesh.Config{Secrets: []string{secret}})
//	…
//	defer m.Close()
//	m.Handle("greet", func(ctx context.Context, msg mesh.Message) { … })
//	err = m.Connect(ctx, "10.0.0.2:4370")
//	err = m.Send(ctx, "10.0.0.2:4370", "greet", []byte("hello"))
//
// Nodes authenticate with a shared secret, so no certificates are needed. Each link is a TLS 1.3
// connection over which both ends prove that they know the secret. The proof is bound to that
// connection, so a man in the middle can't reuse it.
//
// Two nodes that dial each other end up with one link. The mesh dials a link only when Connect is
// called. Nodes tell their peers which nodes they are linked with, and the
// supervisor of package cluster connects them, so one common node is enough for a full mesh.
//
// # Messages and requests
//
// A message that [Mesh.Send] or [Mesh.Broadcast] has accepted reaches its [Handler], in
// order for each pair and subject, or else the link is reported as down. The only
// exception is a subject without a handler. A slow handler makes its senders wait, and
// delays nothing else. [Mesh.Close] delivers what
// was accepted, or returns an error. Supervisor.Status counts messages, waits and drops.
//
// [Mesh.Request] waits for the reply of a node's [Responder], whose context ends with the
// caller's. [NotHandled] reports whether a failed request is safe to repeat. A node can
// send to itself, too. Package rpc adds types to requests, and package pubsub has topics.
//
// Messages and requests may carry headers ([WithHeader]), and a responder's error an [ErrorCode].
// A [Tracer] follows them from node to node.
//
// Messages, requests and replies may have up to Config.MaxMessage bytes. Large ones travel in parts, so a
// small message waits only for the parts that are in flight. Those are limited to what the network carries
// in two round trips plus 0.5 ms, but to no less than 256 KiB. That minimum takes 2 ms at a gigabit per
// second, and several seconds at a megabit.
//
// # Streams
//
// Code that takes a [net.Listener] and a dial function, such as net/http, gRPC or Raft, runs over
// the mesh unchanged. [Mesh.ListenService] and [Mesh.Dial] provide real connections between linked
// nodes, secured like the links.
//
// # Agreement
//
// Nodes also send their peers a digest of their links. So each node knows whether all see the same nodes,
// and which pairs can't reach each other. Supervisor.Status has both.
//
// # With a supervisor
//
// Most programs get their mesh from Supervisor.Mesh of package cluster. The supervisor connects and
// closes it, and its Members, Status and Events say what the mesh sees. [Mesh.Snapshot], [Mesh.Monitor],
// [Mesh.Announce] and [Mesh.Sync] are there for the supervisor; like [transport.Transport], they may change.
//
// # Concurrency
//
// All methods may be called from any goroutine, including from a [Handler]. A handler gets one
// message at a time per peer and subject; a [Responder] gets several requests at once. Neither runs
// under a lock, and neither blocks the link.
//
// SPEC.md describes the protocol.
package mesh

// How a link is established:
//
//  1. Connect resolves the name and dials each address (connect.go, internal/socket).
//     The other side accepts the connection (accept.go).
//  2. internal/auth does TLS and the proofs, and returns a session.
//  3. The dialler, and then the acceptor, approve the other's hello (admit.go). A hello has a
//     node's addresses and its instance, an ID that is random for each run. If two nodes have several
//     handshakes with each other, the one with the smaller instance refuses all but one (slot.go).
//  4. Both admit the session, the acceptor first, which sends a welcome. It is now a link
//     (internal/link) in the table of peers (internal/peers), with a goroutine that reads it.
//  5. internal/view tells the other peers. Whatever ends the link calls drop (links.go).
//
// How a message reaches its handler:
//
//  1. Send finds the peer (messages.go) and gives the message to its link.
//  2. internal/flow waits for credit, and queues the message. A goroutine writes the queue for as
//     long as there is something in it, and sends a large message in parts.
//  3. The reader of the other side's link decodes it (internal/wire).
//  4. internal/inbox calls the handler on another goroutine.
//     While the handler is busy, the message waits in a queue.
//  5. The inbox returns the credit, which also confirms the message when a node stops.
//
// None of the internal packages knows the Mesh.
