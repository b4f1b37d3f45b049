package peers

import (
	"maps"
	"slices"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/dial"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// A ban excludes one instance. It doesn't apply to the next one at the same address.
type ban struct {
	instance wire.Instance // zero stands for the instance that shows up next
	epoch    uint64
}

// covers reports whether the ban of addr applies to the node h, which was dialled at the target.
func (b ban) covers(addr string, h *wire.Hello, at dial.Target) bool {
	if b.instance != (wire.Instance{}) {
		return b.instance == h.Instance
	}
	return h.Has(addr) || addr == at.Addr || addr == at.Name.Addr()
}

// Epoch returns a number that grows with each call of Ban. It orders bans and dials.
func (t *Table) Epoch() uint64 { return t.epoch }

// Ban bans the nodes that a name refers to, until they are dialled again or restart. It returns the
// peers to drop, and the addresses of the name.
func (t *Table) Ban(n transport.Node) (linked []*Peer, addrs []string) {
	t.epoch++
	linked, addrs = t.Find(n), []string{n.Addr()}
	if x := t.aliases[n.Addr()]; x != nil {
		addrs = slices.AppendSeq(addrs, maps.Keys(x.addrs))
		delete(t.aliases, n.Addr())
	}

	for _, p := range linked {
		t.banInstance(p.Hello, t.epoch)
	}
	for _, addr := range addrs {
		if t.ByAddr[addr] == nil {
			remember(t.bans, addr, ban{epoch: t.epoch})
		}
	}
	return linked, addrs
}

func (t *Table) banInstance(h *wire.Hello, epoch uint64) {
	for _, addr := range h.Addrs {
		remember(t.bans, addr, ban{h.Instance, epoch})
	}
}

// Identify updates the bans once a handshake has shown who is at the other end. The target is
// zero if that node has dialled.
//
// A dial under any name lifts the bans that are older than it. The remaining bans of the node's
// addresses are tied to its instance.
func (t *Table) Identify(h *wire.Hello, at dial.Target) {
	var latest uint64
	for addr, b := range t.bans {
		switch {
		case !b.covers(addr, h, at):
		case b.epoch <= at.Epoch:
			delete(t.bans, addr)
		default:
			latest = max(latest, b.epoch)
		}
	}

	if latest > 0 {
		t.banInstance(h, latest)
	}
}

// Banned reports whether a node is banned, or the target at which it was dialled.
func (t *Table) Banned(h *wire.Hello, at dial.Target) bool {
	for addr, b := range t.bans {
		if b.covers(addr, h, at) {
			return true
		}
	}
	return false
}

// Unban ends the ban of the node at an address.
func (t *Table) Unban(addr string) {
	if id := t.bans[addr].instance; id != (wire.Instance{}) {
		maps.DeleteFunc(t.bans, func(_ string, b ban) bool { return b.instance == id })
	}
	delete(t.bans, addr)
}
