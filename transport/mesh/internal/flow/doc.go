// Package flow is the flow control of links. It decides when a message may go, and writes it.
//
// A receiver never stops reading, so all waiting happens in [Sender.Send]. A message can wait for
// three things, in this order:
//
//   - For its handler. Each handler gives each peer some credit, and returns it as it catches up
//     (credit.go). The handler's side of this is package inbox. Replies need no credit.
//   - For memory, but only if the message is too large for credit to cover. The receiver grants
//     a reservation from a [Budget] that all its links share (reservation.go).
//   - For the network. A small message is copied into a short queue (outbox.go). A large one stays
//     in its sender's memory, and the link's writer takes one part of it with each write (large.go).
//     The receiver reads each part straight into the message, and acknowledges it (receive.go). Only
//     as many parts are unacknowledged as the path needs (window.go), so small messages overtake.
//
// No wait lets one party hold up the others. Credit is per peer and handler. A handler or a peer
// gets only a share of the budget, and a peer that leaves its reservation unused while others wait loses its
// link.
//
// A request holds its credit until it is answered. If responders send requests themselves, the first hops
// of a burst could hold all the credit that the second hops need. To prevent that deadlock, a request with a
// responder's context is one level deeper than the request that it serves, and each depth has its own credit and share
// of the budget.
package flow
