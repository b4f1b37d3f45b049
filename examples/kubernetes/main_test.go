package main

import (
	"context"
	"os"
	"strings"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestGreetsOtherNodes(t *testing.T) {
	secret, greetings := mesh.NewSecret(), make(chan string, 1)
	other, err := mesh.Listen(mesh.Config{Secrets: []string{secret}, Bind: "127.0.0.1:0"})
	if err != nil {
		t.Fatal(err)
	}
	defer other.Close()
	onHello := func(_ context.Context, m mesh.Message) { greetings <- string(m.Data) }
	if err := other.Handle("hello", onHello); err != nil {
		t.Fatal(err)
	}
	t.Setenv("CLUSTER_SECRET", secret)
	t.Setenv("CLUSTER_BIND", "127.0.0.1:0")
	ctx, cancel := context.WithCancel(t.Context())
	done := make(chan error, 1)
	nodes := static.Strategy{Hosts: []string{string(other.Self())}}
	go func() { done <- run(ctx, []cluster.Topology{{Name: "web", Strategy: nodes}}) }()
	select {
	case <-greetings:
	case err := <-done:
		t.Fatal(err)
	case <-time.After(10 * time.Second):
		t.Fatal("no greeting")
	}
	cancel()
	if err := <-done; err != nil {
		t.Error(err)
	}
}

func TestManifestsHaveTheSamePod(t *testing.T) {
	_, deployment, _ := strings.Cut(read(t, "manifests/deployment.yaml"), "\n    spec:\n")
	_, statefulset, _ := strings.Cut(read(t, "manifests/statefulset.yaml"), "\n    spec:\n")
	if deployment == "" || deployment != statefulset {
		t.Errorf("the pods differ:\n%s\n%s", deployment, statefulset)
	}
}

func read(t *testing.T, path string) string {
	t.Helper()
	content, err := os.ReadFile(path)
	if err != nil {
		t.Fatal(err)
	}
	return string(content)
}
