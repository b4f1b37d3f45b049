package main

import (
	"context"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestGreetsNodes(t *testing.T) {
	secret := mesh.NewSecret()
	t.Setenv("CLUSTER_SECRET", secret)
	t.Setenv("CLUSTER_BIND", "127.0.0.1:0")
	greetings := make(chan string, 10)
	sup, err := cluster.Start(t.Context(), nil, cluster.WithMesh(mesh.Config{Secrets: []string{secret}, Bind: "127.0.0.1:0"}))
	if err != nil {
		t.Fatal(err)
	}
	defer sup.Wait()
	defer sup.Stop()
	other := sup.Mesh()
	onHello := func(_ context.Context, msg mesh.Message) { greetings <- string(msg.Data) }
	if err := other.Handle("hello", onHello); err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	ended := make(chan error, 1)
	go func() { ended <- run(ctx, []string{string(other.Self())}) }()
	select {
	case got := <-greetings:
		if got != "hello" {
			t.Errorf("got %q, want hello", got)
		}
	case err := <-ended:
		t.Fatal(err)
	case <-time.After(20 * time.Second):
		t.Fatal("no greeting")
	}
	cancel()
	if err := <-ended; err != nil {
		t.Error(err)
	}
}

func TestMistakesAreExplained(t *testing.T) {
	for _, tt := range []struct{ name, secret, bind, host, want string }{
		{"no secret", "", "127.0.0.1:0", "127.0.0.1", "CLUSTER_SECRET"},
		{"short secret", "abc", "127.0.0.1:0", "127.0.0.1", "cluster: mesh: a secret in CLUSTER_SECRET has 3 bytes"},
		{"no port to bind", mesh.NewSecret(), "localhost", "127.0.0.1", `cluster: mesh: CLUSTER_BIND "localhost"`},
		{"not a host", mesh.NewSecret(), "127.0.0.1:0", "not a host", "Hosts[0]"},
	} {
		t.Run(tt.name, func(t *testing.T) {
			t.Setenv("CLUSTER_SECRET", tt.secret)
			t.Setenv("CLUSTER_BIND", tt.bind)
			if err := run(t.Context(), []string{tt.host}); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("%v; want %q in it", err, tt.want)
			}
		})
	}
}
