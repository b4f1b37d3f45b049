package presence

import (
	"slices"
	"sync/atomic"
)

// maxUnindexed is how many records of one user are searched one by one. Most users have few, and need no map.
const maxUnindexed = 8

// A user holds one user's records in one room. Thousands of guests may share a name, so a change takes constant time.
// The tracker's lock guards it. A room stores its users by value, because following a pointer for each of them would
// make a snapshot several times slower.
//
// Readers use the records after they've released that lock, so a change copies them first. A crowd's records are copied
// only by the first change after a read, which costs no more than the read did.
type user[V any] struct {
	records []record[V] // in no particular order
	crowd   *crowd      // nil if there are at most maxUnindexed records
}

// A crowd is what only a user with many records needs.
type crowd struct {
	index  map[entryKey]int // the position of each record
	shared atomic.Bool      // a reader has the slice; readers set this under the read lock
}

// An entryKey identifies an entry among those of all nodes.
type entryKey struct {
	origin *origin
	id     uint64
}

// share returns the records, in a slice that never changes.
func (u *user[V]) share() []record[V] {
	if u.crowd != nil {
		u.crowd.shared.Store(true)
	}
	return u.records
}

// unshare makes the records safe to change.
func (u *user[V]) unshare() {
	if u.crowd == nil || u.crowd.shared.Swap(false) {
		u.records = slices.Clone(u.records)
	}
}

func (u *user[V]) find(key entryKey) (position int, found bool) {
	if u.crowd != nil {
		position, found = u.crowd.index[key]
		return position, found
	}
	position = slices.IndexFunc(u.records, func(r record[V]) bool { return r.entryKey == key })
	return position, position >= 0
}

// put adds or replaces a record.
func (u *user[V]) put(r record[V]) {
	u.unshare()
	if i, found := u.find(r.entryKey); found {
		u.records[i] = r
		return
	}

	r.origin.entries++
	u.records = append(u.records, r)
	if len(u.records) <= maxUnindexed {
		return
	}
	if u.crowd == nil {
		u.crowd = &crowd{index: map[entryKey]int{}}
	}
	for i := len(u.crowd.index); i < len(u.records); i++ {
		u.crowd.index[u.records[i].entryKey] = i
	}
}

// remove removes a record, if the user has it. The last record takes its place.
func (u *user[V]) remove(key entryKey) {
	i, found := u.find(key)
	if !found {
		return
	}

	key.origin.entries--
	u.unshare()
	last := len(u.records) - 1
	moved := u.records[last]
	u.records[i] = moved
	u.records = slices.Delete(u.records, last, last+1)

	switch {
	case u.crowd == nil:
	case len(u.records) <= maxUnindexed: // neither a map nor a slice ever shrinks by itself
		u.crowd, u.records = nil, slices.Clone(u.records)
	default:
		u.crowd.index[moved.entryKey] = i
		delete(u.crowd.index, key)
	}
}

// sweep removes an origin's swept records, and reports whether the user had any records of that origin.
func (u *user[V]) sweep(o *origin) (hadRecords bool) {
	for _, r := range slices.Backward(u.records) { // because remove moves the last record
		if r.origin == o {
			hadRecords = true
			if r.pass < o.swept {
				u.remove(r.entryKey)
			}
		}
	}
	return hadRecords
}
