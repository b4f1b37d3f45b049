//go:build linux

package cuts_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/child"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/program"
	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/testnode"
)

// These tests run the test's own executable in empty containers, so it must be built with CGO_ENABLED=0.

func TestDockerDisconnectsAContainer(t *testing.T) {
	testutil.SkipUnlessFull(t)
	t.Parallel()
	for i, s := range shapes() {
		t.Run(s.name, func(t *testing.T) {
			t.Parallel()
			w, name, addresses := newDockerWorld(t, s, i)
			victim := fmt.Sprint(name, "-", s.size-1)
			w.survive(time.Minute,
				func(*world) { docker(t, "network", "disconnect", name, victim) },
				func(*world) { docker(t, "network", "connect", "--ip", addresses[s.size-1], name, victim) })
		})
	}
}

// A container's address vanishes with its process. If the survivor took that for silence, it would lose the tie and wait.
func TestDockerKillsAContainer(t *testing.T) {
	testutil.SkipUnlessFull(t)
	t.Parallel()
	w, name, _ := newDockerWorld(t, shapes()[1], len(shapes()))
	defer w.kill()
	w.awaitWorking(w.nodes)
	time.Sleep(5 * time.Second) // until each node has a vote

	docker(t, "kill", name+"-0")
	w.awaitWorking(w.nodes[1:])
	testnode.WantNoLostWrite(t, w.nodes)
}

// newDockerWorld returns a cluster on an internal network, with the name of that network and the nodes' addresses.
func newDockerWorld(t *testing.T, s shape, subnet int) (w *world, name string, addresses []string) {
	t.Helper()
	if os.Getenv(hosts.SkipVariable) == hosts.SkipValue {
		t.Skip("it needs Docker")
	}

	name, prefix := "cluster-cuts-"+strings.ToLower(rand.Text()), fmt.Sprintf("10.78.%d.", subnet)
	empty := filepath.Join(t.TempDir(), "empty.tar")
	testutil.Must(t, os.WriteFile(empty, make([]byte, 1024), 0o600))
	docker(t, "import", empty, name)
	t.Cleanup(func() { docker(t, "image", "remove", name) })
	docker(t, "network", "create", "--internal", "--subnet", prefix+"0/24", name)
	t.Cleanup(func() { docker(t, "network", "remove", name) })

	for i := range s.size {
		addresses = append(addresses, fmt.Sprint(prefix, 11+i))
	}
	w = &world{t: t}
	for i, cfg := range w.configs(s, addresses) {
		container := fmt.Sprint(name, "-", i)
		args := []string{"run", "--interactive", "--name", container, "--network", name, "--ip", addresses[i], "--env", testnode.Secret}
		args = append(args, "--volume", child.Command().Path+":/node:ro")
		if s.lease {
			args = append(args, "--volume", filepath.Dir(w.store)+":"+filepath.Dir(w.store))
		}
		for _, variable := range child.Env("", nil) { // StartFunc sets their values
			key, _, _ := strings.Cut(variable, "=")
			args = append(args, "--env", key)
		}

		t.Cleanup(func() { docker(t, "container", "remove", "--force", container) })
		cmd := exec.CommandContext(context.Background(), "docker", append(args, name, "/node")...)
		w.nodes = append(w.nodes, program.StartFunc[testnode.Report](t, container, cmd, cfg))
	}
	return w, name, addresses
}

func docker(t *testing.T, args ...string) {
	t.Helper()
	if out, err := exec.CommandContext(context.Background(), "docker", args...).CombinedOutput(); err != nil {
		t.Errorf("docker %s: %v\n%s", strings.Join(args, " "), err, out)
	}
}
