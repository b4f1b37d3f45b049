package rules_test

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestStatusSaysWhatTheErrorMeans(t *testing.T) {
	t.Parallel()
	start := func(secret, name string, hosts ...string) *cluster.Supervisor {
		sup, err := cluster.Start(t.Context(), []cluster.Topology{{Name: "web", Strategy: static.Strategy{Hosts: hosts}}},
			cluster.WithLogger(slog.New(slog.DiscardHandler)), cluster.WithMesh(mesh.Config{Secrets: []string{secret}, Cluster: name, Bind: "127.0.0.1:0"}))
		must(t, err)
		t.Cleanup(func() { must(t, sup.Wait()) })
		return sup
	}
	secret := mesh.NewSecret()
	for want, n := range map[string]cluster.Node{
		"CLUSTER_SECRET": hidden.Get(start(mesh.NewSecret(), "web")).Status().Self,
		"CLUSTER_NAME":   hidden.Get(start(secret, "billing")).Status().Self,
		"CLUSTER_BIND":   "127.0.0.1:1",
	} {
		sup := start(secret, "web", string(n))
		advice := func() (all string) {
			for _, listed := range hidden.Get(sup).Status().Topologies[0].Nodes {
				all += listed.Advice
			}
			return all
		}

		// This polls, because real sockets don't work in virtual time.
		for began := time.Now(); !strings.Contains(advice(), want); time.Sleep(5 * time.Millisecond) {
			if time.Since(began) > 20*time.Second {
				t.Fatalf("the advice is %q; want %q in it", advice(), want)
			}
		}
	}
}
