package view

import (
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// Node a is linked with b, and b with c. All three must report that a and c are apart.
func TestChainDiverges(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		views := map[wire.Instance]*View{}
		for _, links := range []string{"ab", "bac", "cb"} {
			v := New(wire.Instance{links[0]}, true)
			v.Set(v.self, transport.Node(links[:1]+":1"))
			for _, n := range links[1:] {
				v.AddPeer(&wire.Hello{Instance: wire.Instance{byte(n)}, Node: transport.Node(n) + ":1"}, &wire.Hello{})
			}
			views[v.self] = v
		}

		frames := 0
		for range 10 {
			time.Sleep(QuietTime)
			for from, v := range views {
				v.Flush(func(to wire.Instance, kind wire.Type, payload []byte) {
					if frames++; kind == wire.TypeDigest {
						views[to].TakeDigest(from, payload)
					} else {
						views[to].TakeList(from, payload)
					}
				})
			}
		}

		for _, v := range views {
			if v.Check(QuietTime, 0); frames != 8 || len(v.Reported()) != 2 || !slices.Equal(v.Diverged.Apart, []transport.Pair{{"a:1", "c:1"}}) {
				t.Errorf("got %d frames, reported %v, diverged %+v; want 8 frames, 2 nodes, and a and c apart", frames, v.Reported(), v.Diverged)
			}
			for id := range v.peers {
				v.Set(id, "")
			}
			if len(v.Reported()) > 0 {
				t.Errorf("without peers: Reported = %v, want none", v.Reported())
			}
		}
	})
}
