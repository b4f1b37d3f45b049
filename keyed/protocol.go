package keyed

import (
	"fmt"
	"strings"
	"time"

	"github.com/libcluster-go/cluster/internal/members"
)

// This file and peers.go make the protocol's decisions. They have no clock, lock, goroutine or socket, so
// model_test.go can run them in every order. Change that model before you change the protocol.
//
// On a node, a key has a usable value, a frozen copy of one, or nothing. Outside a split, a usable value is the only
// one in the cluster, and has no copies. A node that needs a value claims the key, and takes these steps:
//
//	begin   It sends "want" to each member that may have the key. A member with the value freezes it into a copy, or
//	        just forgets it if the map is a cache. Of two claims, the earlier wins, and the later begins again.
//	win     All have agreed. From now on, it refuses every other claim. Only now does it "get" the copies, because a
//	        copy that it had read earlier might be of a value that has since been changed or deleted.
//	keep    It keeps the copy with the most changes, and tells the other members to "drop" theirs.
//	finish  All have done so. Its copy becomes the usable value.
//
// Any request may fail, be repeated or arrive late, and the node may give up at any step. That leaves one or more equal
// copies, which the next claim collects. Nodes needn't agree on owners for any of this.

// A table is all that one node knows about one map.
type table struct {
	cache   bool // the map has Save, so values are forgotten instead of moved
	entries map[string]*entry
	clock   uint64 // a Lamport clock, which orders claims
	copyIDs uint64 // the last one given out

	// peers.go explains these.
	self, rank string
	view       uint64           // a digest of the members
	peers      map[string]*peer // by instance
	vanished   map[string]bool  // the addresses of peers that have crashed or are cut off
	cutOff     bool             // a possible successor has vanished while this node leaves, and none is back
	uses       uint64           // counts claims and uses of values
	epoch      uint64           // counts the meetings that may have ended a split
}

// An entry exists while this node has a key's value, a copy or a claim.
type entry struct {
	value   any       // a *V; nil unless the value is usable here
	copy    string    // the value as JSON; empty unless it is frozen here
	copyID  uint64    // keeps a late "drop" from hitting a newer copy; zero without a copy
	changes uint64    // the calls of Do that the value has seen, on all nodes
	epoch   uint64    // in which the key was last claimed
	claim   *claim    // nil unless this node is fetching the value
	used    time.Time // only for Options.IdleTimeout
}

// A claim keeps its time through all attempts, so it becomes the earliest in the end.
type claim struct {
	time    uint64
	yielded bool // this attempt has agreed to an earlier claim
	won     bool
}

var errClaimed = fmt.Errorf("another node is fetching the value (%w)", errAgain)

func newTable(cache bool) *table {
	return &table{cache: cache, entries: map[string]*entry{}, peers: map[string]*peer{}, vanished: map[string]bool{}}
}

// use returns a key's usable value, or nil. A doubtful value must be frozen and claimed again, because the other
// side of a split may have used its key.
func (t *table) use(key string) (value any, doubtful bool) {
	e := t.entries[key]
	if e == nil || e.value == nil {
		return nil, false
	}
	t.uses++

	// A cache can't take this shortcut: a peer may have saved a newer value, and then forgotten it.
	if e.epoch != t.epoch && !t.cache && len(t.mayHave(key)) == 0 {
		e.epoch = t.epoch
	}
	return e.value, e.epoch != t.epoch
}

// begin starts an attempt to fetch a value that isn't usable here. It returns the "want" requests.
func (t *table) begin(key string) (wants []message, err error) {
	e := t.entries[key]
	if e == nil {
		e = &entry{}
		t.entries[strings.Clone(key)] = e // the key may be part of a large string
	}
	if e.claim == nil {
		t.clock++
		e.claim = &claim{time: t.clock}
	}
	e.claim.yielded, e.claim.won, e.epoch = false, false, t.epoch

	for _, p := range t.mayHave(key) {
		if !p.met {
			return nil, fmt.Errorf("%s is unreachable, or sees other members than this node (%w)", p.Node, errAgain)
		}
		wants = append(wants, t.request(p.Instance, message{Op: opWant, Key: key, Time: e.claim.time}))
	}
	t.uses++
	return wants, nil
}

// win takes the replies to all "want" requests, and returns the "get" requests.
func (t *table) win(key string, replies []message) (gets []message, err error) {
	c := t.entries[key].claim
	if c.yielded {
		return nil, errClaimed
	}
	c.won = true
	return t.toHolders(opGet, key, replies), nil
}

// choose takes the replies to all "get" requests, and returns the copy with the most changes, which may be this
// node's own. Its Data is empty if there is no copy. conflicts counts the copies that differ from it, after a split.
func (t *table) choose(key string, copies []message) (best message, conflicts int) {
	all := append([]message{t.ownCopy(key)}, copies...)
	for _, c := range all {
		if c.Data != "" && (best.Data == "" || c.Changes > best.Changes) {
			best = c
		}
	}

	for _, c := range all {
		if c.Data != "" && (c.Data != best.Data || c.Changes != best.Changes) {
			conflicts++
		}
	}
	return best, conflicts
}

// keep stores the chosen copy, and returns the "drop" requests.
func (t *table) keep(key string, best message, copies []message) (drops []message) {
	t.entries[key].changes = best.Changes
	t.setCopy(key, best.Data)
	return t.toHolders(opDrop, key, copies)
}

// finish makes a value usable, once all "drop" requests have succeeded.
func (t *table) finish(key string, value any) {
	e := t.entries[key]
	e.value, e.copy, e.copyID, e.claim = value, "", 0, nil

	// No peer has the key now. One that still claims it has yielded or was refused, and will send another "want".
	if e.epoch == t.epoch {
		hash := members.HashKey(key)
		for _, p := range t.peers {
			delete(p.listed, hash)
			delete(p.wanted, hash)
		}
	}
}

// giveUp ends a claim, if there is one. A copy stays.
func (t *table) giveUp(key string) {
	if e := t.entries[key]; e != nil {
		e.claim = nil
		t.prune(key)
	}
}

// setCopy replaces a key's value or copy by a new copy, or by nothing if data is empty.
func (t *table) setCopy(key, data string) {
	e := t.entries[key]
	if e == nil {
		return
	}

	e.value, e.copy, e.copyID = nil, data, 0
	if data != "" {
		t.copyIDs++
		e.copyID = t.copyIDs
	}
	t.prune(key)
}

// forget removes a key's value or copy.
func (t *table) forget(key string) { t.setCopy(key, "") }

// holds reports whether this node has a key's value or a copy.
func (t *table) holds(key string) bool {
	e := t.entries[key]
	return e != nil && (e.value != nil || e.copy != "")
}

// heldKeys returns the keys that this node holds, or has won and is about to hold.
func (t *table) heldKeys() (keys []string) {
	for key, e := range t.entries {
		if t.holds(key) || e.claim.won {
			keys = append(keys, key)
		}
	}
	return keys
}

func (t *table) prune(key string) {
	if !t.holds(key) && t.entries[key].claim == nil {
		delete(t.entries, key)
	}
}

// answer returns the reply to a peer's request. Before a "want", the caller freezes the value.
func (t *table) answer(q message) (reply message, err error) {
	if err := t.checkSender(q); err != nil {
		return message{}, err
	}

	switch q.Op {
	case opList:
		reply = t.answerList(q)
	case opWant:
		reply, err = t.answerWant(q)
	case opGet:
		reply = t.ownCopy(q.Key)
	case opDrop:
		if q.CopyID != 0 && q.CopyID == t.ownCopy(q.Key).CopyID {
			t.forget(q.Key)
		}
	default:
		err = fmt.Errorf("this release doesn't know the operation %d", q.Op)
	}
	reply.From = t.self
	return reply, err
}

func (t *table) answerWant(q message) (message, error) {
	t.clock = max(t.clock, q.Time)
	t.peers[q.From].wanted[members.HashKey(q.Key)] = true

	e := t.entries[q.Key]
	if e == nil {
		return message{}, nil
	}
	if c := e.claim; c != nil {
		earlier := c.time < q.Time || c.time == q.Time && t.self < q.From
		if earlier || c.won {
			return message{}, errClaimed
		}
		c.yielded = true
	}
	return message{CopyID: e.copyID}, nil
}

func (t *table) ownCopy(key string) message {
	e := t.entries[key]
	if e == nil {
		return message{}
	}
	return message{From: t.self, CopyID: e.copyID, Changes: e.changes, Data: e.copy}
}

// toHolders returns a request to each member whose reply names a copy.
func (t *table) toHolders(op uint64, key string, replies []message) (requests []message) {
	for _, r := range replies {
		if r.CopyID != 0 {
			requests = append(requests, t.request(r.From, message{Op: op, Key: key, CopyID: r.CopyID}))
		}
	}
	return requests
}

// request addresses q to an instance.
func (t *table) request(to string, q message) message {
	q.From, q.To, q.View = t.self, to, t.view
	return q
}
