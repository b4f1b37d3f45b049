// Package tcpmesh is the default transport: an authenticated, encrypted full mesh over TCP. Programs see it
// through package transport/mesh, which documents its behaviour and has SPEC.md. The supervisor sees it as a
// [contract.Transport].
//
// The mesh dials a link only when Connect is called. Two nodes that dial each other end up with one link. Nodes
// tell their peers which nodes they are linked with, and the supervisor connects those. So one common node is
// enough for a full mesh.
package tcpmesh

// How a link is established:
//
//  1. Connect resolves the name and dials each address (connect.go, package socket).
//     The other side accepts the connection (accept.go).
//  2. package auth does TLS and the proofs, and returns a session.
//  3. The dialler, and then the acceptor, approve the other's hello (admit.go). A hello has a
//     node's addresses and its instance, an ID that is random for each run. If two nodes have several
//     handshakes with each other, the one with the smaller instance refuses all but one.
//  4. Both admit the session, the acceptor first, which sends a welcome. It is now a link
//     (package link) in the table of peers (package peers), with a goroutine that reads it.
//  5. package view tells the other peers. Whatever ends the link calls drop (links.go).
//
// How a message reaches its handler:
//
//  1. Send finds the peer (messages.go) and gives the message to its link.
//  2. package flow waits for credit, and queues the message. A goroutine writes the queue for as
//     long as there is something in it, and sends a large message in parts.
//  3. The reader of the other side's link decodes it (package wire).
//  4. package inbox calls the handler on another goroutine.
//     While the handler is busy, the message waits in a queue.
//  5. The inbox returns the credit, which also confirms the message when a node stops.
//
// The other files can be read on their own:
//
//	mesh.go, config.go, errors.go   the Mesh, and how it is made
//	supervisor.go                   snapshots and announcements
//	address.go, network.go          the address that this node advertises
//	credentials.go                  new secrets and certificates for existing links
//	disconnect.go, stop.go          leaving one peer, or all of them
//	streams.go, topics.go           what programs use besides messages and requests
//	observe.go                      the connection of `cluster doctor`
//
// None of the packages below this one knows the Mesh.
