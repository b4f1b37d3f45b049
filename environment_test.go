package cluster_test

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/tcpmesh"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// newMesh makes a node of the cluster "web" that has no supervisor.
func newMesh(t *testing.T) *tcpmesh.Mesh {
	t.Helper()
	m, err := tcpmesh.Listen(mesh.Config{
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
	sup, err := cluster.New(nil, cluster.WithMesh(mesh.Config{Bind: "127.0.0.1:0"}), quiet())
	must(t, err)
	t.Cleanup(func() { must(t, sup.Wait()) })
	must(t, sup.Mesh().Handle("greet", func(context.Context, mesh.Message) { close(handled) }))
	must(t, sup.Start(t.Context()))

	peer := newMesh(t)
	must(t, peer.Connect(ctx, sup.Mesh().Self()))
	must(t, peer.Broadcast(ctx, "greet", nil))
	select {
	case <-handled:
	case <-ctx.Done():
		t.Error("the first message was not handled")
	}
}
