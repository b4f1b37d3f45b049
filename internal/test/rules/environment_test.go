package rules_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// newMesh makes a node of the cluster "web" that has no supervisor.
func newMesh(t *testing.T) *mesh.Mesh {
	t.Helper()
	m, err := mesh.Listen(mesh.Config{
		Secrets: []string{goodSecret}, Cluster: "web", Bind: "127.0.0.1:0", Logger: slog.New(slog.DiscardHandler),
	})
	must(t, err)
	t.Cleanup(func() { _ = m.Close() })
	return m
}

// TestWithMesh checks that the environment fills only the empty fields, and the handlers
// get the first peer's first message.
func TestWithMesh(t *testing.T) {
	t.Setenv("CLUSTER_SECRET", goodSecret)
	t.Setenv("CLUSTER_NAME", "web")
	t.Setenv("CLUSTER_BIND", "nonsense")
	ctx, cancel := context.WithTimeout(t.Context(), 20*time.Second)
	defer cancel()
	handled := make(chan struct{})
	w := &world{T: t, log: &buffer{}}
	w.start(nil, cluster.WithTransport(nil), cluster.WithMesh(mesh.Config{
		Bind:     "127.0.0.1:0",
		Handlers: map[string]mesh.Handler{"greet": func(context.Context, mesh.Message) { close(handled) }},
	}))
	peer := newMesh(t)
	must(t, peer.Connect(ctx, w.sup.Mesh().Self()))
	must(t, peer.Broadcast(ctx, "greet", nil))
	select {
	case <-handled:
	case <-ctx.Done():
		t.Error("the first message was not handled")
	}
}

func TestMeshReturnsTheCallersMesh(t *testing.T) {
	t.Parallel()
	m, w := newMesh(t), newWorld(t)
	w.start(nil, cluster.WithTransport(m))
	if w.sup.Mesh() != m {
		t.Error("Mesh doesn't return the argument of WithTransport")
	}
	w.start([]cluster.Topology{{Name: "web", Strategy: hosts{}, Transport: m}})
	if w.sup.Mesh() != m {
		t.Error("Mesh doesn't return the topology's Transport")
	}
}
