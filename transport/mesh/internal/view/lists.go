package view

import (
	"encoding/binary"
	"maps"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// Peers that agree with this node all hold the same list, View.shared. View.holders counts the
// peers that hold each list, and View.reports counts the distinct lists that have each node. So
// the digest of a peer that agrees costs constant time, and Records takes linear time.

// A report is a node in a list. A node whose address has changed may briefly have two reports.
type report struct {
	id   wire.Instance
	node transport.Node
}

// lists reports whether a node is in the peer's latest known list.
func (p *peer) lists(id wire.Instance) bool { return p.nodes != nil && (*p.nodes)[id] != "" }

// setOwn changes this node's list. An empty name removes the instance.
func (v *View) setOwn(id wire.Instance, n transport.Node) {
	if old, ok := v.own[id]; ok {
		v.digest.Toggle(id, old)
		delete(v.own, id)
	}
	if n != "" {
		v.digest.Toggle(id, n)
		v.own[id] = n
	}

	v.shared, v.encodedList, v.encodedSync, v.differ = nil, nil, nil, 0
	now := time.Now()
	for _, p := range v.peers {
		v.compare(p, now)
	}
	v.noteNews()
	v.Schedule()
}

// ownList returns a copy of this node's list that never changes.
func (v *View) ownList() *wire.Nodes {
	if v.shared == nil {
		v.shared = new(maps.Clone(v.own))
	}
	return v.shared
}

// compare counts a peer that differs from this node, and gives one that agrees the same list.
func (v *View) compare(p *peer, now time.Time) {
	p.changed = now
	if p.digest == v.digest {
		v.setList(p, v.ownList())
		return
	}

	v.differ++
	if !v.options.Exchange { // no list will come to correct the old one
		v.setList(p, nil)
	}
}

// setList replaces a peer's list, and forgets its relays about nodes that the new one lacks.
func (v *View) setList(p *peer, list *wire.Nodes) {
	p.current = list != nil
	if list == p.nodes {
		return
	}

	if !p.silent {
		v.countList(list, 1)
		v.countList(p.nodes, -1)
	}
	if list == nil || p.nodes == nil {
		v.noteNews()
	}
	p.nodes = list

	for id := range p.relays {
		if !p.lists(id) {
			v.setRelay(p, id, nil)
		}
	}
}

// countList adds a holder to a list, or removes one.
func (v *View) countList(list *wire.Nodes, n int) {
	if list == nil {
		return
	}

	v.newCounts, v.members = true, nil
	if !count(v.holders, list, n) {
		return
	}
	for id, node := range *list {
		if count(v.reports, report{id, node}, n) {
			v.noteNews()
		}
	}
}

// count adds to a counter, and reports whether it has left or reached zero.
func count[K comparable](counters map[K]int, key K, n int) bool {
	before := counters[key]
	counters[key] = before + n
	if before+n == 0 {
		delete(counters, key)
	}
	return before == 0 || before+n == 0
}

func (v *View) takeDigest(p *peer, payload []byte) {
	digest, agreed := wire.Digest(payload), v.differ == 0
	if p.links == 0 {
		v.takeOwnWord(p)
	}
	p.links = int(min(max(binary.BigEndian.Uint32(payload[len(digest):]), 1), wire.MaxFrame))
	if digest == p.digest {
		return
	}

	if p.digest != v.digest {
		v.differ--
	}
	p.digest, p.current = digest, false
	v.compare(p, time.Now())

	if agreed != (v.differ == 0) {
		v.noteNews()
	}
	if p.digest != v.digest && !v.Scheduled() {
		v.Schedule()
	}
}

func (v *View) takeList(p *peer, payload []byte) error {
	if !v.options.Exchange || p.digest == v.digest {
		return nil
	}
	nodes, err := wire.DecodeNodes(payload, v.options.MaxPeers+1)
	if err != nil {
		return err
	}

	v.setList(p, &nodes)
	if !v.Scheduled() {
		v.Schedule() // now it is known which records the peer lacks
	}
	return nil
}

// Doubts returns the peers that still list a node which this one has lost since the last call.
// Either only one link was cut, or the node has crashed and the peer is dead, too. The owner finds
// out with a ping, and calls SetSilent.
func (v *View) Doubts() (peers []wire.Instance) {
	v.forget()
	for _, p := range v.peers {
		if !p.doubted {
			continue
		}

		p.doubted = false
		for id := range v.former {
			if p.lists(id) {
				peers = append(peers, p.id)
				break
			}
		}
	}
	return peers
}

// SetSilent notes whether a peer has failed to answer a ping. While it is silent, its list makes
// nobody a member.
func (v *View) SetSilent(id wire.Instance, silent bool) {
	switch p := v.peers[id]; {
	case p.silent == silent:
	case silent:
		p.silent = true
		v.countList(p.nodes, -1)
	default:
		p.silent = false
		v.countList(p.nodes, 1)
	}
}

// Check is called regularly. It returns whether the nodes have disagreed for the given time, and
// whether that has changed.
func (v *View) Check(after time.Duration) (diverged, changed bool) {
	if v.differ == 0 {
		v.agreedAt = time.Now()
	}

	diverged = time.Since(v.agreedAt) >= after
	changed, v.diverged = diverged != v.diverged, diverged
	if changed {
		v.noteNews()
	}
	return diverged, changed
}

// Differ returns the peers whose digests differ from this node's, sorted.
func (v *View) Differ() (nodes []transport.Node) {
	for id, p := range v.peers {
		if p.digest != v.digest {
			nodes = append(nodes, v.own[id])
		}
	}
	slices.Sort(nodes)
	return nodes
}

// Agreement returns the state of the comparison. Its Apart may be called without the lock.
func (v *View) Agreement() *transport.Agreement {
	if v.differ == 0 {
		return &transport.Agreement{Agreed: true, Apart: func() []transport.Pair { return nil }}
	}

	lists := map[*wire.Nodes][]transport.Node{v.ownList(): {v.own[v.self]}}
	for id, p := range v.peers {
		if p.nodes != nil {
			lists[p.nodes] = append(lists[p.nodes], v.own[id])
		}
	}
	return &transport.Agreement{Diverged: v.diverged, Apart: func() []transport.Pair { return apart(lists) }}
}

// apart returns the first pairs that aren't linked. Each list comes with the nodes that hold it.
func apart(lists map[*wire.Nodes][]transport.Node) (pairs []transport.Pair) {
	all := wire.Nodes{}
	for list := range lists {
		maps.Copy(all, *list)
	}

	trim := func() {
		slices.SortFunc(pairs, func(x, y transport.Pair) int { return slices.Compare(x[:], y[:]) })
		pairs = slices.Compact(pairs)
		pairs = pairs[:min(len(pairs), MaxApart)]
	}
	for list, holders := range lists {
		for id, b := range all {
			if _, linked := (*list)[id]; linked {
				continue
			}
			for _, a := range holders {
				if a != b { // two instances of one node
					pairs = append(pairs, transport.Pair{min(a, b), max(a, b)})
				}
			}
			if len(pairs) > 8*MaxApart {
				trim()
			}
		}
	}
	trim()
	return pairs
}
