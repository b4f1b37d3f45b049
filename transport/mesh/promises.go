package mesh

import (
	"maps"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/transport/mesh/internal/peers"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// This file is the holder's side of PaxosLease, for the singletons that need other nodes. The grantor's side is in
// internal/linkstate/promises.go.
//
// A peer that answers a renewal promises to support no other holder of that singleton for a time, whatever happens to
// the link. The peer counts that time from when it has received the renewal. This node counts it from when it has sent
// the renewal, so it stops relying on the promise before the peer stops keeping it. While this node has the
// promises of a majority, no other node can have a majority for the same singleton.

const (
	// renewalsPerPromise leaves a ping four fifths of the promise for its round trip.
	renewalsPerPromise = 5
	// minGrantorDownAfter is the least that a grantor's DownAfter counts as. It leaves a few ticks to renew a promise.
	minGrantorDownAfter = 2 * time.Second
)

// needsPromises reports whether this node claims or runs a singleton that needs other nodes.
func (m *Mesh) needsPromises() bool {
	return slices.ContainsFunc(m.self.Load().Offers, linkapi.Offer.NeedsPromises)
}

// promiseTime returns how long a holder may rely on a promise, given the DownAfter of its two nodes.
func promiseTime(holder, grantor time.Duration) time.Duration {
	return min(holder, max(grantor, minGrantorDownAfter))
}

// answerRenewalLocked promises a peer the singletons that it claims or runs.
func (m *Mesh) answerRenewalLocked(p *peers.Peer, ping []byte) {
	reliesUntil := time.Now().Add(promiseTime(p.DownAfter, m.cfg.DownAfter))
	m.linkState.Promise(p.Instance, reliesUntil.Add(linkapi.PromiseMargin))
	p.Link.Control(wire.TypePong, ping)
	m.notifyOfLinkStateLocked()
}

// renewPromisesLocked pings peers immediately, if this node needs promises.
func (m *Mesh) renewPromisesLocked(of ...*peers.Peer) {
	if !m.needsPromises() {
		return
	}
	for _, p := range of {
		m.linkState.SendRecord(p.Instance) // a peer promises only what it knows to be claimed
		p.Link.PingEvenIfBusy(0)
	}
}

// tickPromisesLocked asks for the renewals that are due, and forgets the promises that have ended, in both directions.
func (m *Mesh) tickPromisesLocked(interval time.Duration) {
	maps.DeleteFunc(m.oldPromises, func(_ string, l linkapi.Promise) bool { return time.Until(l.End) <= 0 })
	m.linkState.ExpirePromises()
	if !m.needsPromises() {
		return
	}

	for _, p := range m.peers.ByID {
		// If renewals were rarer than heartbeats, a promise would expire in outages that its link survives.
		period := min(promiseTime(m.cfg.DownAfter, p.DownAfter)/renewalsPerPromise, m.cfg.Heartbeat)
		m.linkState.SendRecord(p.Instance)
		p.Link.PingEvenIfBusy(period - interval/2) // rounds to the nearest tick
	}
}

// addPromise adds the promise of a peer's link to promises, if that link has had one.
func (m *Mesh) addPromise(promises map[string]linkapi.Promise, p *peers.Peer) {
	if began, ok := p.Link.PromiseBegan(); ok {
		end := began.Add(promiseTime(m.cfg.DownAfter, p.DownAfter))
		promises[p.Instance.String()] = linkapi.Promise{Began: began, End: end, Refused: m.linkState.RefusedBy(p.Instance)}
	}
}

// promisesLocked returns the promises that this node holds, or nil if this node needs none.
func (m *Mesh) promisesLocked() map[string]linkapi.Promise {
	if !m.needsPromises() {
		return nil
	}

	promises := maps.Clone(m.oldPromises)
	for _, p := range m.peers.ByID {
		m.addPromise(promises, p)
	}
	return promises
}
