package plan

import (
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/async/timing"
	"github.com/libcluster-go/cluster/internal/detail"
)

// recheckElsewhere is how often a postponed Disconnect checks whether another topology still lists its node, and so may
// share the connection.
const recheckElsewhere = time.Second

// A disconnect is a call of Disconnect that has yet to succeed.
type disconnect struct {
	node     Node
	topology string
	leaving  bool // the link ends because this node was removed, not because a source stopped listing the other
	calling  bool // a call of Disconnect is in flight
	attempts int
	due      time.Time // when to call Disconnect again after a failure
}

func (t *Table) addDisconnect(d disconnect) {
	if t.disconnects.get(d.node) == nil {
		t.disconnects.add(d.node, &d)
	}
}

// disconnectNodes asks for a Disconnect of each node that is no longer wanted, unless the call has to wait.
func (t *Table) disconnectNodes() {
	for _, p := range t.peers.values {
		if p.linked && t.phase == left {
			t.addDisconnect(disconnect{node: p.link.Node, topology: p.topology, leaving: true})
		}
	}
	t.disconnects.deleteFunc(func(d *disconnect) bool { return !d.calling && t.isObsolete(d) })

	for _, d := range t.disconnects.values {
		x := t.targets.get(d.node)
		switch {
		case t.isDisconnecting(d.node.Addr()): // one call at a time for each address
		case !d.leaving && t.isStillUsed(d.node): // the call might close a listed node's connection
		case !d.leaving && x != nil && x.dials.running: // that dial may yet make a link
		case t.cfg.ListedElsewhere != nil && t.cfg.ListedElsewhere(d.node):
			t.stepAt(t.now.Add(recheckElsewhere))
		case t.requeueIfFuture(d.due): // the last call has failed
		default:
			d.calling = true
			d.attempts++
			t.actions.Disconnect = append(t.actions.Disconnect, d.node)
		}
	}
}

// isObsolete reports whether the reason for a Disconnect is gone. If only another name lists a dropped node, it
// isn't: Disconnect is called once that name is dropped, too.
func (t *Table) isObsolete(d *disconnect) bool {
	if d.leaving {
		return t.phase != left
	}
	return t.listedTarget(d.node) != nil && t.isStillUsed(d.node)
}

func (t *Table) isDisconnecting(addr string) bool {
	return slices.ContainsFunc(t.disconnects.values, func(d *disconnect) bool {
		return d.calling && d.node.Addr() == addr
	})
}

// disconnectEnded handles the result of a Disconnect.
func (t *Table) disconnectEnded(r Result) {
	d := t.disconnects.get(r.Node)
	d.calling = false
	stillLinked := slices.ContainsFunc(t.peers.values, func(p *peer) bool { return p.linked && p.link.Node == r.Node })

	switch {
	case r.Err != nil && !r.Unsupported:
		d.due = t.now.Add(timing.DefaultBackoff(d.attempts, t.cfg.Random()))
		t.emit(detail.Event{Kind: detail.DisconnectFailed, Time: t.now, Node: r.Node, Topology: d.topology, Count: d.attempts, Err: r.Err})
	case t.phase == left && stillLinked: // the transport can't leave, so the next step must not try again
		d.due = t.now.Add(timing.MaxBackoff)
	default:
		t.disconnects.deleteFunc(func(other *disconnect) bool { return other == d })
	}
}
