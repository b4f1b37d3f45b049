package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/inside"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestStartWithADoneContext(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		why := errors.New("why")
		ctx, cancel := context.WithCancelCause(w.Context())
		cancel(why)
		src := newSource()
		topologies := []cluster.Topology{{Name: "test", Strategy: src}}
		if err := cluster.Run(ctx, topologies, inside.WithTransport(w.me)); err != nil {
			w.Errorf("Run: %v", err)
		}
		if _, err := cluster.Start(ctx, topologies, inside.WithTransport(w.me)); !errors.Is(err, why) || !errors.Is(err, cluster.ErrStopped) {
			w.Errorf("Start: %v", err)
		}
		if err := cluster.Run(ctx, []cluster.Topology{{}}); err == nil {
			w.Error("Run accepts a wrong configuration")
		}
		if src.ran() > 0 {
			w.Error("the strategy was run")
		}
	})
}

// Run returns nil after its context has ended, so that a program can exit with status 0.
func TestRunReturnsNil(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		ctx, cancel := context.WithTimeout(w.Context(), time.Minute)
		defer cancel()
		began := time.Now()
		if err := cluster.Run(ctx, []cluster.Topology{{Name: "test", Strategy: hosts{"a:1"}}}, inside.WithTransport(w.me), quiet()); err != nil || time.Since(began) != time.Minute {
			w.Errorf("%v after %s", err, time.Since(began))
		}
	})
}

func TestNewLinksNothingUntilStart(t *testing.T) {
	withMeshes(t, 1, func(m *meshes) {
		host, src := m.net.Boot("10.0.0.2"), newSource()
		sup, err := cluster.New([]cluster.Topology{{Name: "web", Strategy: src}}, cluster.WithMesh(host.Config(mesh.Config{})), quiet())
		must(m, err)
		m.Cleanup(func() { _ = sup.Wait() })

		m.tell(list(node2), 1)
		time.Sleep(time.Second)
		if len(linked(sup))+len(linked(m.sups[0]))+src.ran() > 0 {
			m.Errorf("before Start, it is linked with %v, and the strategy has run %d times", linked(sup), src.ran())
		}

		must(m, sup.Mesh().Respond("members", func(context.Context, mesh.Message) ([]byte, error) {
			return fmt.Append(nil, sup.Members().Len()), nil
		}))
		must(m, sup.Start(m.Context()))
		second, cancel := context.WithCancel(m.Context())
		defer cancel()
		must(m, sup.Start(second))

		time.Sleep(time.Second)
		if reply, err := m.sups[0].Mesh().Request(m.Context(), node2, "members", nil); string(reply) != "2" {
			m.Errorf("got %q and %v, want 2 members", reply, err)
		}

		cancel()
		must(m, sup.Wait())
		if src.ran() != 1 {
			m.Errorf("after two calls of Start, the strategy has run %d times", src.ran())
		}
	})
}

func TestStopReleasesASupervisorThatNeverStarted(t *testing.T) {
	withMeshes(t, 0, func(m *meshes) {
		config := cluster.WithMesh(m.net.Boot("10.0.0.1").Config(mesh.Config{}))
		for range 2 { // the second one needs the port
			sup, err := cluster.New([]cluster.Topology{{Name: "web", Strategy: hosts{}}}, config, quiet())
			must(m, err)
			sup.Stop()
			must(m, sup.Wait())
			if err := sup.Start(m.Context()); !errors.Is(err, cluster.ErrStopped) {
				m.Errorf("Start after Stop: %v", err)
			}
		}
	})
}

func TestStrategiesGetTheValuesOfStartsContext(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		type key struct{}
		ctx, cancel := context.WithCancel(context.WithValue(w.Context(), key{}, 1))
		defer cancel()
		must(w, cluster.Run(ctx, []cluster.Topology{{Name: "web", Strategy: runFunc(func(ctx context.Context, _ cluster.Discovery) error {
			if ctx.Value(key{}) != 1 {
				w.Error("the value is missing")
			}
			cancel()
			return nil
		})}}, inside.WithTransport(w.me), quiet()))
	})
}
