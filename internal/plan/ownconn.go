package plan

import (
	"slices"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/detail"
	"github.com/libcluster-go/cluster/status"
)

// This file has all that differs between the mesh, or memberlist, and the three functions:
//
//	                     with announcements                 the three functions
//	a dropped node       leaves by itself                   is disconnected        disconnectsDropped
//	a node in Unready    is dialled while this one joins    is never dialled       needsDial
//	without topologies   the table goes on                  the table ends         finishOwn
//
// The rest follows from the facts. The three functions give no records and no instances, so no peer is reported
// or remembered, and this node is never removed.

// disconnectsDropped reports whether this node disconnects the nodes that its sources stop listing. It does so only
// with the user's own connections. On the mesh or memberlist, each node decides for itself whether to leave.
func (t *Table) disconnectsDropped() bool { return !t.announces }

// needsDial reports whether a name from a source should be dialled. A node in Answer.Unready takes no requests, but may
// still run singletons, and a joining node has to know that before it starts them.
func (t *Table) needsDial(l *listing) bool { return !l.unready || t.announces && t.phase == joining }

// finishOwn ends the work for a topology with the user's own connections, once it is removed and has no call in flight
// and nobody to disconnect. The remaining links are not ours to close; they just get their last event.
func (t *Table) finishOwn() {
	if t.cfg.OwnTopology == "" || len(t.sources) > 0 || len(t.disconnects.values) > 0 {
		return
	}
	if slices.ContainsFunc(t.targets.values, func(x *target) bool { return x.dials.running }) {
		return
	}

	t.actions.Done = true
	for _, p := range t.peers.values {
		if p.linked {
			t.emit(t.disconnected(p, detail.CauseDisconnected, ""))
		}
	}
}

// Lists reports whether any source lists a node or its address. A name in its grace period still counts.
func (t *Table) Lists(n Node) bool {
	return slices.ContainsFunc(t.sources, func(s *Source) bool {
		return s.listings.get(n) != nil || s.listings.get(Node(n.Addr())) != nil
	})
}

// disconnectName asks for a Disconnect of each link that a name leads to, and of the name itself, so that
// the transport can release what Connect has made or is still making.
func (t *Table) disconnectName(topology string, n Node) {
	for _, p := range t.peers.values {
		if p.linked && p.link.HasName(n) {
			t.addDisconnect(disconnect{node: p.link.Node, topology: topology})
		}
	}

	x := t.targets.get(n)
	wasUsed := x != nil && (x.dials.tried || x.dials.running)
	if wasUsed && !t.isSelf(n) {
		t.addDisconnect(disconnect{node: n, topology: topology})
	}
}

// isStillUsed reports whether the Disconnect of a dropped name might close the connection of a listed node.
func (t *Table) isStillUsed(n Node) bool {
	for _, p := range t.peers.values {
		if p.linked && p.link.Node == n {
			return t.listedAs(p) != nil
		}
	}
	if t.listedAs(&peer{link: contract.Link{Link: status.Link{Node: n}}}) != nil {
		return true
	}

	// The name has no link of its own. But disconnecting "a:1" might close the connection of "x@a:1". So
	// the call waits while that node is listed, or until its own Disconnect has succeeded.
	return t.listedAt[string(n)] != nil || slices.ContainsFunc(t.peers.values, func(p *peer) bool {
		if !p.linked || !p.link.HasName(n) {
			return false
		}
		return t.listedAs(p) != nil || t.disconnects.get(p.link.Node) != nil
	})
}
