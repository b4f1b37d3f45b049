// Package membership decides which nodes of one transport to dial and to disconnect.
//
// It is pure: time and randomness are arguments, map order decides nothing, and there is no
// goroutine or lock. The caller passes answers to a [Source], calls [Table.Step] with what the
// transport shows, and carries out the [Actions].
//
// # Records
//
// A node appears in three kinds of record. states.go has the states and transitions of each.
//
//   - A listing is what one source says about a name (source.go).
//   - A target is a name that is dialled. It may lead to no peer, one or many (target.go).
//   - A peer is a running instance of the service (peer.go, drop.go, adopt.go).
//
// A peer is identified by its instance, or by its full name if the transport can't tell
// instances apart. A target leads to a peer directly if it is the peer's own name or address,
// and as an alias if the transport says that Connect reached the peer through it.
//
// A target counts as listed while it has a listing in any state, even a missing one, and so do the
// peers that it leads to. "The three functions" are package transport/funcs, which has no
// instances, aliases or reports.
//
// # Invariants
//
// After each step:
//
//  1. A peer is linked or dropped exactly if the transport has a link with it, and its last
//     event is then NodeConnected.
//  2. A peer that a listed target leads to is neither dropped nor banned.
//  3. Only dropped peers are disconnected.
//  4. Every listing has a target. Any other target is dialling, or is the address of a peer.
//  5. A target is dialling exactly while its one call of Connect is under way.
//  6. Neither this node's address nor one that is being disconnected is dialled.
package membership
