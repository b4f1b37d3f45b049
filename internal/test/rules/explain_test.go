package rules_test

import (
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestExplain(t *testing.T) {
	t.Parallel()
	linked := []string{"a:1", "test", "alias:1", "b:1"}
	tests := []struct {
		name string
		node cluster.Node
		want []string // the facts that it has to name
	}{
		{"linked", "a:1", linked},
		{"linked, by an alias", "alias:1", linked},
		{"down", "down:1", []string{"test", "memory: connection refused: down:1"}},
		{"known from a peer", "cut:1", []string{"memory: unreachable: cut:1"}},
		{"unknown", "x:1", []string{"x:1"}},
	}
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, "a:1", "cut:1")
		w.net.Name("alias:1", "a:1")
		w.net.Cut("me:1", "cut:1")
		w.link("a:1", "cut:1")
		src := w.startOne(cluster.WithTransport(&fakeAgreement{
			Transport: w.me, agree: transport.Agreement{Apart: apartAB},
		}))
		src.report(list("alias:1", "down:1"))
		for _, tt := range tests {
			for _, want := range tt.want {
				if got := w.sup.Explain(tt.node); !strings.Contains(got, want) {
					t.Errorf("%s:\n%s\nwant %q", tt.name, got, want)
				}
			}
		}
	})
}

func TestExplainSaysWhatTheErrorMeans(t *testing.T) {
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
		"CLUSTER_SECRET": start(mesh.NewSecret(), "web").Status().Self,
		"CLUSTER_NAME":   start(secret, "billing").Status().Self,
		"CLUSTER_BIND":   "127.0.0.1:1",
	} {
		sup := start(secret, "web", string(n))
		// This polls, because real sockets don't work in virtual time.
		for began := time.Now(); !strings.Contains(sup.Explain(n), want); time.Sleep(5 * time.Millisecond) {
			if time.Since(began) > 20*time.Second {
				t.Fatalf("%s\nwant a line with %q", sup.Explain(n), want)
			}
		}
	}
}
