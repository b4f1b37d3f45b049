// Package plan decides which nodes of one transport to dial and to disconnect, and whether this node
// has joined or is removed.
//
// It is pure: time and randomness are arguments, map order decides nothing, and there is no
// goroutine or lock. The caller passes answers to a [Source], calls [Table.Step] with what the
// transport shows, and carries out the [Actions].
//
// # Records
//
// A node appears in three kinds of record:
//
//   - A listing is what one source says about a name (source.go).
//   - A target is a name that is dialled. It may lead to no peer, one or many (target.go, dial.go).
//   - A peer is another running instance of the service (peer.go).
//
// A target leads to a peer directly if it is the peer's own name or address. It is an alias if the
// transport says that Connect reached the peer through it, as with a host name or a load balancer. A name
// counts as listed while it has a listing, even one in the state missing. A peer counts as listed if a
// listed name leads to it.
//
// A peer without a link is dialled in two cases. It is "reported" while other peers are linked with it, and
// "remembered" for the hint TTL after its link was lost.
//
// # Dropped names
//
// A source drops a name once its complete answers have lacked the name for the grace period. What follows
// depends on the transport. If it carries announcements, as the mesh does, no node
// disconnects another: a node that is removed leaves by itself (standing.go). Otherwise, as with
// the three functions, this node calls Disconnect for each name that it drops (disconnect.go).
//
// # Invariants
//
// After each step:
//
//  1. A peer is linked exactly if the transport has a link with it, and its last event is then
//     NodeConnected.
//  2. A listed node is disconnected only if this node leaves.
//  3. On a transport that carries announcements, no node is disconnected unless this one leaves.
//  4. Every listing has a target. Any other target is being dialled, or is the address of a peer.
//  5. A target has at most one call of Connect under way.
//  6. Neither this node's address nor one that is being disconnected is dialled.
package plan
