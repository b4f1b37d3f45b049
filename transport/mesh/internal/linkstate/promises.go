package linkstate

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// This file is the grantor's side of a lease, as in PaxosLease. A node promises each singleton to one claimant at a
// time, which may be itself. It tells the other claimants that it is bound, so that they don't count it.

// maxPromises limits the memory that peers can take by claiming ever new names. Further claims wait.
const maxPromises = 64 * wire.MaxOffers

// A promise ends when its time is up, or when a later record of the claimant has no claim. Links don't matter.
type promise struct {
	to       wire.Instance
	revision uint64
	until    time.Time // ignored in a promise to this node itself
}

type records = map[wire.Instance]*wire.Record

// Promise grants a peer's claims until the given time, and tells it the exceptions. It must precede the pong.
func (db *Database) Promise(id wire.Instance, until time.Time) {
	p := db.peers[id]
	p.promisedUntil = until
	if bound := db.grant(id, p.record, p.relays, until); !slices.Equal(bound, p.sentBound) {
		p.sentBound = bound
		p.link.Control(wire.TypeBound, wire.EncodeNames(bound))
		db.nextRound() // the claimant may know that the holder has stopped; see mustAsk
	}
}

// GrantWaiting grants the claims that have waited for the end of another promise, and this node's new ones.
func (db *Database) GrantWaiting() {
	if bound := db.grant(db.self, db.record, nil, time.Time{}); !slices.Equal(bound, db.bound) {
		db.bound, db.dirty = bound, true
	}
	for id, p := range db.peers {
		if len(p.sentBound) > 0 {
			db.Promise(id, p.promisedUntil)
		}
	}
}

// ExpirePromises forgets the promises that have ended. The mesh calls it regularly.
func (db *Database) ExpirePromises() {
	maps.DeleteFunc(db.promises, func(name string, v promise) bool { return !db.binds(name, v, nil) })
	db.GrantWaiting()
}

// Bound returns the singletons that this node claims, but has promised to another, sorted.
func (db *Database) Bound() []string { return db.bound }

// SendRecord sends a peer this node's record now, if it lacks that.
func (db *Database) SendRecord(id wire.Instance) { db.sendRecord(db.peers[id]) }

// grant promises a node the singletons that it claims or runs, and returns those that are promised to another.
func (db *Database) grant(id wire.Instance, r *wire.Record, relays records, until time.Time) (bound []string) {
	for _, o := range r.Offers {
		if !o.NeedsLeases() {
			continue
		}
		v, known := db.promises[o.Name]
		if !known && len(db.promises) >= maxPromises || v.to != id && db.binds(o.Name, v, relays) {
			bound = append(bound, o.Name)
		} else {
			db.promises[o.Name] = promise{id, r.Revision, until}
		}
	}
	return bound
}

// binds reports whether a promise still holds. A claimant's relays count even beside the holder's own link, which may
// have stalled.
func (db *Database) binds(name string, v promise, relays records) bool {
	if v.to == db.self {
		return claims(db.record, name)
	}
	if d := db.tombstones.byID[v.to]; d != nil && d.Revision > v.revision && !d.Singletons.MayHave(name) {
		return false
	}
	r := db.bestRecord(v.to)
	if news := relays[v.to]; news != nil && news.Revision > r.Revision {
		r = news
	}
	return time.Now().Before(v.until) && (r.Revision <= v.revision || claims(r, name))
}

func claims(r *wire.Record, name string) bool {
	at, found := slices.BinarySearchFunc(r.Offers, name, func(o contract.Offer, name string) int {
		return strings.Compare(o.Name, name)
	})
	return found && r.Offers[at].NeedsLeases()
}
