package view

import (
	"iter"
	"maps"
	"time"

	"github.com/libcluster-go/cluster/internal/tcpmesh/wire"
	"github.com/libcluster-go/cluster/transport"
)

// A node's list has the node itself and its peers. A new peer gets the whole list, and from then on only
// the changes. So when a node joins or leaves, each other node sends and receives one entry per peer, however
// slow they are.
//
// In a healthy cluster, all lists are the same. So a peer's list is stored as its differences from this
// node's own, and View.reports counts the lists that have each node.

// A list is a peer's list. A nil list is empty: the peer hasn't sent one.
type list struct {
	own         wire.Nodes // this node's list
	differences wire.Nodes // the peer's entry wherever it differs from own; empty if the peer lacks the node
	size        int
}

// A report is a node in a list. A node whose address has changed may briefly have two reports.
type report struct {
	id   wire.Instance
	node transport.Node
}

// newList returns an empty list.
func newList(own wire.Nodes) *list {
	l := &list{own: own, differences: make(wire.Nodes, len(own))}
	for id := range own {
		l.differences[id] = ""
	}
	return l
}

// get returns the name under which the list has an instance, or the empty name.
func (l *list) get(id wire.Instance) transport.Node {
	if l == nil {
		return ""
	}
	if n, differs := l.differences[id]; differs {
		return n
	}
	return l.own[id]
}

// store records the list's entry for an instance, given this node's own entry.
func (l *list) store(id wire.Instance, entry, own transport.Node) {
	if entry == own {
		delete(l.differences, id)
		if len(l.differences) == 0 {
			l.differences = nil // a map never shrinks
		}
		return
	}

	if l.differences == nil {
		l.differences = wire.Nodes{}
	}
	l.differences[id] = entry
}

// all yields the nodes in the list.
func (l *list) all() iter.Seq2[wire.Instance, transport.Node] {
	return func(yield func(wire.Instance, transport.Node) bool) {
		if l == nil {
			return
		}
		for id, n := range l.own {
			if _, differs := l.differences[id]; !differs && !yield(id, n) {
				return
			}
		}
		for id, n := range l.differences {
			if n != "" && !yield(id, n) {
				return
			}
		}
	}
}

// lists reports whether a node is in the peer's list.
func (p *peer) lists(id wire.Instance) bool { return p.list.get(id) != "" }

// setOwn changes this node's list. An empty name removes the instance.
func (v *View) setOwn(id wire.Instance, n transport.Node) {
	if old, ok := v.own[id]; ok {
		v.digest.Toggle(id, old)
	}
	if n != "" {
		v.digest.Toggle(id, n)
	}

	v.differ = 0
	for _, p := range v.peers {
		if p.digest != v.digest {
			v.differ++
		}
		if p.list != nil {
			p.list.store(id, p.list.get(id), n)
		}
	}

	v.own[id] = n
	if n == "" {
		delete(v.own, id)
	}
	v.ownCopy, v.encodedChanges, v.encodedSync = nil, nil, nil
	v.noteNews()
	v.Schedule()
}

// ownList returns a copy of this node's list that never changes.
func (v *View) ownList() *wire.Nodes {
	if v.ownCopy == nil {
		v.ownCopy = new(maps.Clone(v.own))
	}
	return v.ownCopy
}

// takeChanges handles a peers frame.
func (v *View) takeChanges(p *peer, payload []byte) error {
	most := v.maxPeers + 1
	changes, err := wire.DecodeNodes(payload, most)
	if err != nil {
		return err
	}

	if p.list == nil {
		p.list = newList(v.own)
	}

	v.forget() // or else a node that this list brings back would have its outdated record

	// Removals come first, because they make room.
	for id := range changes {
		if p.lists(id) && changes[id] == "" {
			v.setEntry(p, id, "")
		}
	}
	now := time.Now()
	for id, n := range changes {
		if n != "" && (p.list.size < most || p.lists(id)) {
			v.setEntry(p, id, n)
			v.grewAt = now
		}
	}
	return nil
}

// setEntry changes a peer's list. An empty name removes the instance, and the peer's relay about it.
func (v *View) setEntry(p *peer, id wire.Instance, n transport.Node) {
	old := p.list.get(id)
	p.list.store(id, n, v.own[id])

	if n != "" {
		p.list.size++
		v.countReport(p, report{id, n}, 1)
	}
	if old != "" {
		p.list.size--
		v.countReport(p, report{id, old}, -1)
	}
	if n == "" && p.relays[id] != nil {
		v.setRelay(p, id, nil)
	}
}

// countReport adds a peer to the reporters of a node, or removes it. A silent peer doesn't count.
func (v *View) countReport(p *peer, r report, n int) {
	if p.silent {
		return
	}

	before := v.reports[r]
	v.reports[r] = before + n
	if before+n == 0 {
		delete(v.reports, r)
	}

	v.newCounts, v.members = true, nil
	if before == 0 || before+n == 0 {
		v.noteNews()
	}
}

// countList calls countReport for each node in a peer's list.
func (v *View) countList(p *peer, n int) {
	for id, node := range p.list.all() {
		v.countReport(p, report{id, node}, n)
	}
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
		v.countList(p, -1)
		p.silent = true
	default:
		p.silent = false
		v.countList(p, 1)
	}
}
