// This is the code of docs/testing.md. Its test is meant to fail.

package setting

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// A Setting is a value that any node can change on all nodes.
type Setting struct {
	mesh  *mesh.Mesh
	value atomic.Value
}

func NewSetting(m *mesh.Mesh) (*Setting, error) {
	s := &Setting{mesh: m}
	return s, m.Handle("set", func(_ context.Context, msg mesh.Message) { s.value.Store(string(msg.Data)) })
}

func (s *Setting) Set(ctx context.Context, value string) error {
	s.value.Store(value)
	return s.mesh.Broadcast(ctx, "set", []byte(value))
}

func TestPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var settings [3]*Setting
		c := clustertest.Start(t, len(settings), clustertest.Options{
			Setup: func(_ context.Context, n *clustertest.Node) { // also runs after each restart
				s, err := NewSetting(n.Mesh())
				if err != nil {
					t.Fatal(err)
				}
				settings[n.Index] = s
			},
		})

		c.Partition([]int{0, 1}, []int{2})
		if err := settings[0].Set(t.Context(), "blue"); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Minute) // takes no real time
		c.Heal()
		c.WaitConverged()

		for i, s := range settings {
			if got := s.value.Load(); got != "blue" {
				t.Errorf("node %d has %v, want blue", i, got)
			}
		}
	})
}
