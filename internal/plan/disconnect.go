package plan

import (
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/async/timing"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/transport"
)

// A disconnect is a call of Disconnect that has yet to succeed.
type disconnect struct {
	node     Node
	topology string
	calling  bool
	attempts int
	due      time.Time // of the next call
}

// disconnectName asks for a Disconnect of each link that a name leads to, and of the name itself, so that
// the transport can release what Connect has made or is still making.
func (t *Table) disconnectName(topology string, n Node) {
	for _, p := range t.peers.values {
		if p.linked && p.link.HasName(n) {
			t.addUnwanted(topology, p.link.Node)
		}
	}

	x := t.targets.get(n)
	wasUsed := x != nil && (x.tried || x.dialling)
	if wasUsed && !t.isSelf(n) {
		t.addUnwanted(topology, n)
	}
}

func (t *Table) addUnwanted(topology string, n Node) {
	if t.unwanted.get(n) == nil {
		t.unwanted.add(n, &disconnect{node: n, topology: topology})
	}
}

// disconnectUnwanted calls Disconnect where that is due.
func (t *Table) disconnectUnwanted() {
	if t.phase == left {
		for _, p := range t.peers.values {
			if p.linked {
				t.addUnwanted(p.topology, p.link.Node)
			}
		}
	}
	t.unwanted.deleteFunc(func(d *disconnect) bool {
		// A node that is listed again is no longer unwanted. But if only another name lists it, the entry
		// stays, so that Disconnect is called once that name is dropped, too.
		return !d.calling && t.isWelcome(d.node) && (t.announces || t.listedTarget(d.node) != nil)
	})

	for _, d := range t.unwanted.values {
		x := t.targets.get(d.node)
		switch {
		case t.isDisconnecting(d.node.Addr()) || t.isWelcome(d.node):
		case x != nil && x.dialling && t.phase != left: // that dial may yet make a link
		case t.cfg.WantedElsewhere(d.node):
			t.stepAt(t.now.Add(stableLinkTime))
		case t.await(d.due):
		default:
			d.calling = true
			d.attempts++
			t.actions.Disconnect = append(t.actions.Disconnect, d.node)
		}
	}
}

// isWelcome reports whether a node that was to be disconnected may stay after all.
func (t *Table) isWelcome(n Node) bool {
	if t.announces {
		return t.phase != left
	}

	for _, p := range t.peers.values {
		if p.linked && p.link.Node == n {
			return t.listedAs(p) != nil
		}
	}
	if t.listedAs(&peer{link: transport.Link{Node: n}}) != nil {
		return true
	}

	// The name has no link of its own. But disconnecting "a:1" might close the connection of "x@a:1". So
	// the call waits while that node is listed, or until its own Disconnect has succeeded.
	return t.listedAt[string(n)] != nil || slices.ContainsFunc(t.peers.values, func(p *peer) bool {
		if !p.linked || !p.link.HasName(n) {
			return false
		}
		return t.listedAs(p) != nil || t.unwanted.get(p.link.Node) != nil
	})
}

func (t *Table) isDisconnecting(addr string) bool {
	return slices.ContainsFunc(t.unwanted.values, func(d *disconnect) bool { return d.calling && d.node.Addr() == addr })
}

// disconnectEnded handles the result of a Disconnect.
func (t *Table) disconnectEnded(r Result) {
	d := t.unwanted.get(r.Node)
	d.calling = false
	stillLinked := slices.ContainsFunc(t.peers.values, func(p *peer) bool { return p.linked && p.link.Node == r.Node })

	switch {
	case r.Err != nil && !r.Unsupported:
		d.due = t.now.Add(timing.Backoff(d.attempts, t.cfg.Random()))
		t.emit(status.DisconnectFailed{Time: t.now, Node: r.Node, Topology: d.topology, Attempt: d.attempts, Err: r.Err})
	case t.phase == left && stillLinked: // the transport can't leave, so the next step must not try again
		d.due = t.now.Add(timing.MaxBackoff)
	default:
		t.unwanted.deleteFunc(func(other *disconnect) bool { return other == d })
	}
}
