package peers

import (
	"testing"

	"github.com/libcluster-go/cluster/transport/mesh/internal/dial"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

func TestBans(t *testing.T) {
	table := NewTable()
	first := &wire.Hello{Instance: wire.Instance{1}, Node: "a:1", Addrs: []string{"a:1", "b:1"}}
	moved := &wire.Hello{Instance: first.Instance, Addrs: []string{"c:1"}}
	restarted := &wire.Hello{Instance: wire.Instance{2}, Addrs: first.Addrs}
	check := func(when string, want ...bool) {
		for i, h := range []*wire.Hello{first, moved, restarted} {
			if table.Banned(h, dial.Target{}) != want[i] {
				t.Errorf("%s: Banned(node %d) = %v, want %v", when, i, !want[i], want[i])
			}
		}
	}

	table.Ban("a:1")
	check("an address without a link", true, false, true)
	table.Add(&Peer{Hello: first})
	table.Route("x@A:1")
	linked, _ := table.Ban("a:1")
	if table.Remove(linked[0], true); table.Cached("x@A:1") != nil || !table.Departed["b:1"] {
		t.Error("after Remove, the peer is still cached or not marked as departed")
	}

	check("a linked peer", true, true, false)
	table.Unban("b:1")
	check("after Unban", false, false, false)
}
