// These are the service and the tests of testing.md.

package guides_test

import (
	"context"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/strategy/static"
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
			Setup: func(_ context.Context, n *clustertest.Node) { // also after each restart
				s, err := NewSetting(n.Mesh())
				if err != nil {
					t.Fatal(err)
				}
				settings[n.Index] = s
			},
		})

		setDuringOutage := func(value string, outage time.Duration) {
			c.Partition([]int{0, 1}, []int{2})
			if err := settings[0].Set(t.Context(), value); err != nil {
				t.Fatal(err)
			}
			time.Sleep(outage) // takes no real time
			c.Heal()
			c.WaitConverged()
		}

		setDuringOutage("blue", 3*time.Second) // the links survive, and the message is only late
		setDuringOutage("green", time.Minute)  // the links are lost, and the message with them

		for i, want := range []string{"green", "green", "blue"} {
			if got := settings[i].value.Load(); got != want {
				t.Errorf("node %d has %v, want %s", i, got, want)
			}
		}
	})
}

func TestOwnStart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := clustertest.NewNetwork(t)
		ips := []string{"10.0.0.1", "10.0.0.2"}
		network.SetName("web.internal", ips...)

		for i, ip := range ips {
			sup, err := cluster.Start([]cluster.Topology{{Name: "web", Strategy: static.Strategy{Hosts: []string{"web.internal"}}}},
				cluster.WithMesh(network.Host(ip, mesh.Config{})))
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(sup.Stop)

			time.Sleep(time.Second)
			if links := sup.Status().Links; len(links) != i {
				t.Errorf("%s is linked with %v, want the %d before it", ip, links, i)
			}
		}
	})
}
