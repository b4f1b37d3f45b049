package kubernetes

import (
	"context"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// startFirstPod starts a node at 10.0.0.1 with a topology for each server. It reports whether the node becomes ready
// within a minute, and returns its warnings until then.
func startFirstPod(t *testing.T, servers ...*apiServer) (ready bool, warnings string) {
	t.Helper()
	var topologies []cluster.Topology
	for i, a := range servers {
		topologies = append(topologies, cluster.Topology{Name: []string{"web", "workers"}[i], Strategy: a.strategy()})
	}
	var log strings.Builder
	sup := testutil.MustGet(cluster.Start(topologies,
		cluster.WithLogger(slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelWarn}))),
		cluster.WithMesh(clustertest.NewNetwork(t).Host("10.0.0.1", mesh.Config{}))))

	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	ready = sup.WaitMembers(ctx, 1) == nil
	sup.Stop()
	return ready, log.String()
}

func TestSliceThatLagsCausesNoWarning(t *testing.T) {
	t.Setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
	synctest.Test(t, func(t *testing.T) {
		a := newAPIServer(t)
		a.set(sliceOf())
		time.AfterFunc(1500*time.Millisecond, func() { a.set(sliceOf("10.0.0.1:1")) })
		if ready, warnings := startFirstPod(t, a); !ready || warnings != "" {
			t.Errorf("ready: %t, warnings: %q", ready, warnings)
		}
	})
}

func TestEmptyServiceBlocksOnlyAPodThatNoTopologyLists(t *testing.T) {
	t.Setenv("KUBERNETES_SERVICE_HOST", "127.0.0.1")
	for _, isListed := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			web, workers := newAPIServer(t), newAPIServer(t)
			web.set(sliceOf())
			workers.set(sliceOf())
			if isListed {
				web.set(sliceOf("10.0.0.1:1"))
			}
			if ready, warnings := startFirstPod(t, web, workers); ready != isListed {
				t.Errorf("listed: %t, ready: %t, warnings: %q", isListed, ready, warnings)
			}
		})
	}
}
