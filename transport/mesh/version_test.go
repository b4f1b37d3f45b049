package mesh

import (
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

func TestVersionIsNegotiated(t *testing.T) {
	const v = wire.Version
	for _, tt := range []struct {
		a, b [2]uint16
		want int // zero if they can't link
	}{
		{[2]uint16{v, v}, [2]uint16{v, v + 5}, v},
		{[2]uint16{v, v + 2}, [2]uint16{v + 1, v + 5}, v + 2},
		{[2]uint16{v, v}, [2]uint16{v + 1, v + 1}, 0},
		{[2]uint16{v, v}, [2]uint16{0, 0}, 0},
	} {
		synctest.Test(t, func(t *testing.T) {
			meshes := newFakeNet().listenAll(t, 2, nil)
			for i, versions := range [][2]uint16{tt.a, tt.b} {
				h := *meshes[i].self.Load()
				h.Min, h.Max = versions[0], versions[1]
				meshes[i].self.Store(&h)
			}

			err := meshes[0].Connect(t.Context(), meshes[1].Self())
			if tt.want == 0 {
				if refused, ok := errors.AsType[*contract.RefusedError](err); !ok || refused.Code != contract.CodeProtocol {
					t.Errorf("%v: got %v, want code %s", tt, err, contract.CodeProtocol)
				}
				if !errors.Is(err, contract.ErrIncompatible) || !strings.Contains(adviceFor(err), "version") {
					t.Errorf("%v: got %v with the advice %q, want a refusal that keeps a node from joining",
						tt, err, adviceFor(err))
				}
				return
			}

			must(t, err)
			for _, m := range meshes {
				if got := m.Peers()[0].link.CommonVersion(m.self.Load()); got != tt.want {
					t.Errorf("%v: got version %d, want %d", tt, got, tt.want)
				}
			}
		})
	}
}

func TestUnknownFramesChangeNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		meshes := newFakeNet().listenAll(t, 2, nil)
		connect(t, meshes[0], meshes[1])
		time.Sleep(time.Minute)

		var calls atomic.Int32
		go meshes[1].Monitor(t.Context(), func() { calls.Add(1) })
		synctest.Wait()
		meshes[0].peer(meshes[1].id()).Link.Control(200, []byte("from a later version"))
		synctest.Wait()
		if calls.Load() != 1 {
			t.Error("Monitor reported a change after an unknown frame")
		}
	})
}
