package specpeer

import (
	"slices"
	"time"
)

// promiseTime is a second longer than a holder relies on a promise, if the other nodes have the default DownAfter.
const promiseTime = 11 * time.Second

// A promise says which instance this node supports as the holder of a singleton.
type promise struct {
	instance string
	revision uint64 // of the record that had the claim
	until    time.Time
}

// grant promises a peer the singletons that it claims or runs, and tells it the exceptions if those have changed.
func (p *Peer) grant(l *link) {
	var refused []string
	for _, singleton := range decodeRecord(l.record).claims {
		if old := p.promises[singleton]; old.instance != l.instance && p.binds(old, singleton) {
			refused = append(refused, singleton)
		} else {
			p.promises[singleton] = promise{l.instance, revisionOf(l.record), l.renewedAt.Add(promiseTime)}
		}
	}

	if !slices.Equal(refused, l.refusedByUs) {
		l.refusedByUs = refused
		l.send(Refused, List(refused...)+p.Growth)
	}
}

// binds reports whether a promise still holds.
func (p *Peer) binds(v promise, singleton string) bool {
	if !time.Now().Before(v.until) {
		return false
	}
	record := p.recordOf(v.instance)
	return revisionOf(record) <= v.revision || slices.Contains(decodeRecord(record).claims, singleton)
}
