//go:build linux

package kubernetes_test

import (
	"bufio"
	"context"
	"fmt"
	"io"
	"maps"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster/internal/e2e/hosts"
	"github.com/libcluster-go/cluster/strategy/kubernetes"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/libcluster-go/cluster/internal/e2e/kubernetes/controlplane"
)

const (
	example = "../../../examples/kubernetes"
	// inPod mounts a service account where Kubernetes does, and runs a program. The
	// mounts are visible only on that host.
	inPod = `mount -t tmpfs tmpfs /var/run && mkdir -p "$1" && mount --bind "$2" "$1" && exec "$3"`
)

// build builds the example's program with the command in its Dockerfile.
func (s *space) build() (program string) {
	s.Helper()
	program = filepath.Join(s.TempDir(), "node")
	dockerfile, err := os.ReadFile(example + "/Dockerfile")
	s.must(err)
	command := regexp.MustCompile(`(?m)^RUN (.*go build .* -o )/node (.*)$`).FindSubmatch(dockerfile)
	if command == nil {
		s.Fatalf("there is no go build in the Dockerfile:\n%s", dockerfile)
	}
	cmd := exec.CommandContext(s.Context(), "sh", "-c", string(command[1])+program+" "+string(command[2]))
	cmd.Dir = "../../.."
	if out, err := cmd.CombinedOutput(); err != nil {
		s.Fatalf("%s: %v\n%s", command[0], err, out)
	}
	return program
}

// A running pod runs the program of the example.
type running struct {
	*space
	name  string // of the pod
	node  string
	lines chan string // of its log
}

// runPod does what kubelet does to start a pod: it runs the program on a host, with the
// pod's environment and service account. When the test ends, the program gets a SIGTERM,
// and must exit with status 0.
func (s *space) runPod(name, program string, h *hosts.Host) *running {
	s.Helper()
	pod, err := s.api.CoreV1().Pods(s.name).Get(s.Context(), name, metav1.GetOptions{})
	s.must(err)
	mount := s.mount(s.token(pod.Spec.ServiceAccountName, pod))
	cmd := h.Command(context.Background(), "sh", "-c", inPod, "sh", kubernetes.DefaultServiceAccountPath, mount, program)
	cmd.Env = append(s.environment(pod), "PATH="+os.Getenv("PATH"))
	out, in := io.Pipe()
	cmd.Stdout, cmd.Stderr = in, in
	s.must(cmd.Start())
	r := &running{space: s, name: name, node: bind(h), lines: make(chan string, 10000)}
	var reader sync.WaitGroup
	reader.Go(func() {
		for l := bufio.NewScanner(out); l.Scan(); {
			r.lines <- l.Text()
		}
	})
	s.Cleanup(func() {
		_ = cmd.Process.Signal(syscall.SIGTERM)
		late := time.AfterFunc(soon, func() { _ = cmd.Process.Kill() })
		defer late.Stop()
		if err := cmd.Wait(); err != nil {
			s.Errorf("after SIGTERM, %s ends with %v", name, err)
		}
		_ = in.Close()
		reader.Wait()
	})
	return r
}

// environment returns the environment of the pod's container.
func (s *space) environment(pod *corev1.Pod) (env []string) {
	s.Helper()
	env = []string{
		"KUBERNETES_SERVICE_HOST=" + s.plane.Addr.Addr().String(), fmt.Sprintf("KUBERNETES_SERVICE_PORT=%d", controlplane.Port),
	}
	for _, v := range pod.Spec.Containers[0].Env {
		value := v.Value
		switch from := v.ValueFrom; {
		case from == nil:
		case from.SecretKeyRef != nil:
			secret, err := s.api.CoreV1().Secrets(s.name).Get(s.Context(), from.SecretKeyRef.Name, metav1.GetOptions{})
			s.must(err)
			value = string(secret.Data[from.SecretKeyRef.Key])
		}
		if value == "" {
			s.Fatalf("the test doesn't know how to set the variable %s of %s: %+v", v.Name, pod.Name, v)
		}
		env = append(env, v.Name+"="+value)
	}
	return env
}

// hears waits until a pod has logged a greeting from each of the other nodes.
func (r *running) hears(nodes ...string) {
	r.Helper()
	missing := map[string]bool{}
	for _, n := range nodes {
		if n != r.node {
			missing[n] = true
		}
	}
	late := time.NewTimer(soon)
	defer late.Stop()
	var log []string
	for len(missing) > 0 {
		select {
		case line := <-r.lines:
			log = append(log, line)
			if before, greets := strings.CutSuffix(line, " says: hello"); greets {
				delete(missing, before[strings.LastIndex(before, " ")+1:]) // after the time
			}
		case <-late.C:
			r.Fatalf("after %s, %s has no greeting from %q:\n%s", soon, r.name, slices.Sorted(maps.Keys(missing)), strings.Join(log, "\n"))
		}
	}
}
