package keyed

import (
	"cmp"
	"fmt"
	"maps"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/members"
	"github.com/libcluster-go/cluster/transport"
)

// This file decides whom a claim has to ask, and when values have to be claimed again.
//
// Most members needn't be asked. For each key, one of any two nodes outranks the other, by the hash that picks owners.
// The lower always asks the higher. So the higher needs a "list" of the lower's keys only once, when the two meet, and
// from then on sees which keys the lower wants. An owner outranks all ready members, so a new key costs it no request.
//
// A split breaks that, because a node asks only its members. So when two nodes meet, each says whether the other may
// have missed some of its uses of the map. If so, the other starts a new epoch, in which it claims each value again at
// its next use. That is the whole repair. A node that joins hasn't used the map yet, so it empties no cache.
//
// But the other side of a split may have been replaced by new nodes, which know nothing of its writes. So while a peer
// has vanished, and no node has been met at its address, every meeting starts an epoch.

// spareHashes is by how much a peer's wanted keys may outnumber its listed ones and this node's entries. Then a new
// list replaces them, so that keys that no longer exist take no memory.
const spareHashes = 1024

// A peer is what a table knows about another member, from when that became a member until it no longer is one.
type peer struct {
	transport.Member

	presence presence
	met      bool // its list has arrived, and is still valid

	outranked func(hash uint64) bool // by this node; nil means that the peer is always asked
	listed    map[uint64]bool        // the hashes of the keys in its list
	wanted    map[uint64]bool        // and of those that it has wanted since that list was requested

	// These are readings of table.uses, from when each of the two nodes last gained the other as a member. A reading
	// that has grown shows that its node may have used the map without the other.
	ourUses, itsUses uint64
}

// A presence says whether a peer has the map.
type presence int

const (
	unknown presence = iota
	absent           // if the peer makes the map later, it asks for this node's list before anything else
	present          // this is final
)

// setMembers takes the current members, and how the links with former ones have ended. The table's caller keeps them
// up to date before each decision.
func (t *table) setMembers(all []transport.Member, ended map[string]contract.LinkEnd) {
	var leaving bool
	former := t.peers
	t.peers, t.view = make(map[string]*peer, len(all)), 0

	for _, m := range all {
		t.view += members.HashKey(m.Instance)
		if m.Self {
			t.self, leaving = m.Instance, isLeaving(m)
			if t.rank == "" && len(all) > 1 { // a joining node guesses its identity; a wrong guess only costs requests
				t.rank = cmp.Or(m.Identity, m.Node.Name(), m.Node.Addr())
			}
			continue
		}

		p := former[m.Instance]
		if p == nil {
			p = &peer{listed: map[uint64]bool{}, wanted: map[uint64]bool{}, ourUses: t.uses}
		}
		p.Member, t.peers[m.Instance] = m, p
	}

	for instance, p := range former {
		if t.peers[instance] == nil && p.presence == present && !ended[p.Node.Addr()].OnPurpose {
			t.vanished[p.Node.Addr()] = true
			t.cutOff = t.cutOff || !isLeaving(p.Member)
		}
	}
	t.cutOff = t.cutOff && leaving
}

func isLeaving(m transport.Member) bool {
	return m.State == transport.Stopping || m.Reason == transport.Removed
}

// checkSender fails unless a request's sender sees the same members as this node. Otherwise two nodes that join
// together could each ask everybody but the other.
func (t *table) checkSender(q message) error {
	if t.peers[q.From] == nil || q.View != t.view {
		return fmt.Errorf("the two nodes see different members (%w)", errAgain)
	}
	return nil
}

// mayHave returns the peers that have to be asked for a key.
func (t *table) mayHave(key string) (ask []*peer) {
	hash := members.HashKey(key)
	for _, p := range t.peers {
		asksFirst := p.met && p.outranked != nil && p.outranked(hash)
		lacksKey := asksFirst && !p.listed[hash] && !p.wanted[hash]
		if !lacksKey && p.presence != absent {
			ask = append(ask, p)
		}
	}
	return ask
}

// needsList reports whether a peer should be asked for its list.
func (t *table) needsList(p *peer) bool {
	if t.peers[p.Instance] != p || p.presence == absent {
		return false
	}
	return !p.met || len(p.wanted) > len(t.entries)+len(p.listed)+spareHashes
}

// requestList returns a "list" request. Only one may be under way for each peer.
func (t *table) requestList(p *peer) message {
	maps.Copy(p.listed, p.wanted) // the reply covers these, but perhaps not those that the peer wants from now on
	p.wanted = map[uint64]bool{}
	return t.request(p.Instance, message{Op: opList, Rank: t.rank, Uses: p.ourUses})
}

// answerList lists the keys for which the sender outranks this node. That includes keys that are only claimed.
func (t *table) answerList(q message) message {
	p := t.peers[q.From]
	t.hearFrom(p, q.Uses)

	var hashes []uint64
	senderOutranks := members.Outranks(q.Rank, t.rank)
	for key := range t.entries {
		if hash := members.HashKey(key); senderOutranks(hash) {
			hashes = append(hashes, hash)
		}
	}
	return message{Rank: t.rank, Uses: p.ourUses, Data: encodeHashes(hashes)}
}

// setList takes the reply to a "list" request.
func (t *table) setList(p *peer, reply message) {
	if reply.Uses < p.itsUses {
		return // it is from before a split
	}
	t.hearFrom(p, reply.Uses)
	p.met, p.outranked, p.listed = true, members.Outranks(t.rank, reply.Rank), decodeHashes(reply.Data)
}

// setNoList notes that a peer can't send its list, for example because that is too large for a reply.
func (t *table) setNoList(p *peer) {
	t.hearFrom(p, p.itsUses)
	p.met, p.outranked, p.listed = true, nil, map[uint64]bool{}
}

// setNoMap notes that a peer had no such map, unless the peer has made one since.
func (t *table) setNoMap(p *peer) {
	if p.presence == unknown {
		p.presence = absent
	}
}

// hearFrom notes that a peer has the map, and starts an epoch if there may have been a split.
func (t *table) hearFrom(p *peer, uses uint64) {
	mayBeSuccessor := p.presence != present && len(t.vanished) > 0
	if uses > p.itsUses || mayBeSuccessor {
		t.epoch++
		p.met, p.itsUses = false, uses
		t.cutOff = t.cutOff && !t.vanished[p.Node.Addr()]
		delete(t.vanished, p.Node.Addr())
	}
	p.presence = present
}
