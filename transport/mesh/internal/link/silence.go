package link

import (
	"context"
	"time"
)

// This file keeps requests out of a link that has fallen silent. Suppose that B loses power. Its link with A looks
// alive for DownAfter, and each request that A writes into the link ends as "may have run". So once B has been silent
// for about a second with a request pending, A holds further requests back. If anything arrives from B, they are sent.
// If the link ends instead, they were never written, and their callers can safely go to another node.
//
// Any bytes release the requests, and not only a pong. An overloaded B sends replies long before it gets to the ping,
// and A's callers would time out although B is answering.
//
// A healthy link pays for this with a few atomic loads, and no lock. Tick holds the requests by setting awaitedRead to
// the number of the next read. A flag would be wrong: if bytes arrived just before Tick set the flag, the requests
// would wait although the link has spoken.

// tickUnanswered is called for each tick without a read. It pings the peer in the first such tick that finds a pending
// request, and holds new requests in a later one.
func (l *Link) tickUnanswered(interval time.Duration) {
	if l.unanswered == 0 {
		if l.callers.Load() == 0 {
			return
		}

		// Without a ping, one slow responder would make a healthy link look silent, and delay all other requests. An
		// ordinary ping won't do: a busy link is silent only in outages, so it would take their length for its round
		// trip. A renewal can only shorten the round trip. It is harmless, because it promises nothing to a node
		// without claims, and a node with claims may renew as often as it likes.
		l.PingEvenIfBusy(0)
	}

	// A shorter time than ProbeTimeout would slow down the calls to an overloaded peer. The first tick had passed
	// before the ping was sent, so a distant peer gets its round trips on top of that tick.
	l.unanswered += interval
	if l.unanswered >= max(ProbeTimeout, l.ExtendTimeout(interval)) {
		l.awaitedRead.Store(l.lastReads + 1)
	}
}

// countRead counts a sign of life, and releases the requests that wait for it.
func (l *Link) countRead() {
	if l.reads.Add(1) == l.awaitedRead.Load() {
		l.changed.Broadcast()
	}
}

// holdsRequests reports whether new requests have to wait.
//
// A link that is ending holds none. Suppose that A stops while B only pauses. A's stop lets the requests that are under
// way finish, but refuses new ones as soon as B has answered. A request that had waited for that same answer could come
// too late, and a graceful stop would have failed it.
func (l *Link) holdsRequests() bool {
	return l.reads.Load() < l.awaitedRead.Load() && !l.ending.Load()
}

// awaitSignOfLife waits until a request may be sent. Its error is the cause of ctx, or the one given to Close.
func (l *Link) awaitSignOfLife(ctx context.Context) error {
	if !l.holdsRequests() {
		return nil
	}

	l.changed.Until(ctx, func() bool { return !l.holdsRequests() || l.Closed() })
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	return context.Cause(l.ctx)
}
