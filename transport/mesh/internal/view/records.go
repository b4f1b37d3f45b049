package view

import (
	"maps"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// maxRelayed is how many bytes of records one Flush relays to one peer. Control frames don't
// wait, so the metadata of hundreds of nodes at once would overflow the link's queue.
const maxRelayed = 64 << 10

// AddPeer notes a new link. sent is the hello that the peer has got from this node.
func (v *View) AddPeer(h, sent *wire.Hello) {
	v.Set(h.Instance, h.Node)
	v.peers[h.Instance].sentRevision = sent.Revision
	v.SetRecord(h.Instance, &h.Record)
}

// SetRecord notes the record of a member, unless a later one is known.
func (v *View) SetRecord(id wire.Instance, r *wire.Record) {
	if old := v.records[id]; old != nil && old.Revision > r.Revision {
		return
	}
	v.records[id] = r

	// A peer that disagrees may not be linked with that member.
	if !v.Scheduled() && len(v.differ()) > 0 {
		v.Schedule()
	}
}

// TakeRelay handles the payload of a peer's relay frame.
func (v *View) TakeRelay(from wire.Instance, payload []byte) error {
	relay, err := wire.DecodeRelay(payload)
	if err != nil {
		return err
	}

	if relay.Instance != v.self && v.peers[from].lists(relay.Instance) {
		v.SetRecord(relay.Instance, relay.Record)
	}
	return nil
}

// sendRecord sends this node's record, unless the peer has it.
func (v *View) sendRecord(p *peer, send Sender) {
	if own := v.records[v.self]; own != nil && own.Revision > p.sentRevision {
		p.sentRevision = own.Revision
		send(p.id, wire.TypeMeta, own.Encode())
	}
}

// relay sends the records of this node's peers that p may not be linked with. It reports whether
// it has sent all of them; if not, it sets the timer for the rest.
func (v *View) relay(p *peer, send Sender) (complete bool) {
	size := 0
	for id := range v.peers {
		record := v.records[id]
		if record.Revision == 0 && len(record.Meta) == 0 {
			continue // the same as no record, and most are like that while a cluster forms
		}

		linked := id == p.id || p.current && p.lists(id)
		if linked || p.relayed[id] == record {
			continue
		}
		if size >= maxRelayed {
			v.Schedule()
			return false
		}

		payload := wire.Relay{Instance: id, Record: record}.Encode()
		send(p.id, wire.TypeRelay, payload)
		p.relayed[id] = record
		size += len(payload)
	}
	return true
}

// memberNodes returns this node, its peers, and the nodes in their lists.
func (v *View) memberNodes() wire.Nodes {
	nodes := make(wire.Nodes, len(v.own))
	for r := range v.reported {
		nodes[r.id] = max(nodes[r.id], r.node) // picks one of a moved node's two names deterministically
	}
	maps.Copy(nodes, v.own)
	return nodes
}

// forgetRecords deletes the records of former members.
func (v *View) forgetRecords() {
	if len(v.records) <= len(v.own) {
		return
	}

	members := v.memberNodes()
	maps.DeleteFunc(v.records, func(id wire.Instance, _ *wire.Record) bool { return members[id] == "" })
}

// Members implements the method of transport.Announcer.
func (v *View) Members() (members []transport.Member, claims []transport.Claim) {
	for id, node := range v.memberNodes() {
		record := v.records[id]
		if record == nil { // a list has named the node, and its record is on the way
			record = &wire.Record{}
		}

		members = append(members, transport.Member{
			Node: node, Instance: id.String(), Self: id == v.self, Linked: v.own[id] != "",
			State: record.CurrentState(), Identity: record.Identity, Meta: maps.Clone(record.Meta),
		})
		if id != v.self {
			claims = append(claims, record.Claims...)
		}
	}
	return members, claims
}
