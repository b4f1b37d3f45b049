// Package tcpmesh is the default transport: an authenticated, encrypted full mesh over TCP. Programs see it
// through package transport/mesh, which documents its behaviour and has SPEC.md. The supervisor sees it as a
// [contract.Transport].
//
// The mesh dials a link only when Connect is called. Two nodes that dial each other end up with one link. Nodes
// tell their peers which nodes they are linked with, and the supervisor connects those, so one common node is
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
//  5. package linkstate tells the other peers. Whatever ends the link calls drop (links.go).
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
// The files of this package, by what they are for.
//
// Making and stopping a mesh:
//
//	doc.go               this overview
//	mesh.go              the Mesh, and how it is made and started
//	config.go            the defaults and the checks of its settings
//	network.go           the machine's network, or the program's own
//	address.go           the address on which this node listens, and the one that it advertises
//	stop.go              closing the mesh, after its handlers and queues have finished
//	errors.go            refusals and other errors, and the advice that goes with them
//
// Establishing links:
//
//	connect.go           dialling a node
//	accept.go            accepting a connection
//	admit.go             deciding whether a session becomes a link
//	handshake_timer.go   how long a handshake may take
//	direction.go         whether this node can dial, and whether it can be dialled
//
// Keeping and ending links:
//
//	links.go             reading a link, checking that it is alive, and dropping it
//	credentials.go       new secrets and certificates for existing links
//	disconnect.go        disconnecting or banning a peer
//
// What programs send and receive:
//
//	messages.go          messages and requests to one node
//	broadcast.go         messages to all peers
//	handlers.go          registering handlers and responders
//	flow.go              the limits of flow control, the link to this node itself, and the counts of traffic
//	topics.go            publishing and subscribing
//	streams.go           opening and accepting streams
//	reverse.go           asking a peer for a reverse dial, if this node can't dial it for a stream
//	trace.go             headers and tracing
//
// What the rest of the library uses:
//
//	supervisor.go        snapshots, announcements and syncs
//	work.go              what this node's record says about its values
//	observe.go           the connection of `cluster doctor`
//
// None of the packages below this one knows the Mesh.
