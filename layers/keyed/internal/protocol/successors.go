package protocol

import (
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/members"
	"github.com/libcluster-go/cluster/transport"
)

// This file is the policy of a handoff: which members can take this node's values, and whether it is an error if
// none can.

// Successors returns the members that can take values. A value belongs on its key's owner among them, which may be this
// node if it is ready.
func (d *Directory) Successors() *members.View {
	var ready, unready, joining []transport.Member
	if d.self.State == transport.Ready {
		ready = append(ready, d.self)
	}
	for _, p := range d.remotes {
		asOwner := transport.Member{Node: p.Node, Instance: p.Instance, State: transport.Ready} // owners are ready
		switch {
		case !p.MayHaveMap() || linkapi.IsLeaving(p.State, p.Reason):
		case p.State == transport.Ready:
			ready = append(ready, p.Member)
		case p.Reason == transport.Joining:
			// It takes values only once it has joined. linkapi.HasJoined is also false for a member that has been half
			// connected from its start, but that member takes values at once.
			joining = append(joining, asOwner)
		default:
			unready = append(unready, asOwner)
		}
	}

	switch {
	case d.self.Reason == transport.HeldBack && len(ready) <= len(unready):
		// Less than half are ready. If a shared health check fails on one after another, the last would get everything.
		return members.NewView(nil)
	case len(ready) > 0 || !linkapi.IsLeaving(d.self.State, d.self.Reason):
		return members.NewView(ready)
	case len(unready) > 0: // for a node that leaves, any successor is better than none
		return members.NewView(unready)
	}
	return members.NewView(joining)
}

// AwaitsSuccessor reports whether a member that has just failed may still return, and could then take this node's values.
func (d *Directory) AwaitsSuccessor() bool {
	for _, v := range d.failed {
		if v.isRecent && v.couldTakeValues() {
			return true
		}
	}
	return false
}

func (v *failedMember) couldTakeValues() bool {
	usesMap := v.remote.mapState == hasMap || v.remote.mapState == mapUnknown && v.Holds()
	return usesMap && !v.Leaving
}

// LostSuccessor returns the last member that could have taken this node's values, if that has failed and not returned
// in time. This node may then be cut off, rather than the last of its cluster. Otherwise the result is empty.
//
// The sole survivor of a crash therefore fails its stop if it has values, however long ago the crash was. But nodes
// that are cut off together for longer than the failover delay are each other's successors, so the last of them to stop
// only logs its loss.
func (d *Directory) LostSuccessor() transport.Node { return d.lostSuccessor }

// forgetLostSuccessorIfReplaced forgets the lost successor if a member can take the values instead.
func (d *Directory) forgetLostSuccessorIfReplaced() {
	for _, p := range d.remotes {
		if p.MayHaveMap() && !linkapi.IsLeaving(p.State, p.Reason) {
			d.lostSuccessor = ""
		}
	}
}
