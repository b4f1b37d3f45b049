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
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster/strategy/kubernetes"
	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/libcluster-go/cluster/internal/test/e2e/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/kubernetes/controlplane"
)

const (
	example = "../../../../examples/kubernetes"
	// testImage replaces printedImage, which a user of this machine may have built as well.
	printedImage, testImage = "cluster-example:latest", "cluster-e2e-kubernetes"
	// inPod runs an image's entry point as the image's user, in a read-only root that
	// includes a service account. The mounts are visible only on that host.
	inPod = `root=$1 user=$2 entrypoint=$3 account=$4
		mount --bind -o ro "$root" "$root"
		mount --bind "$account" "$root"` + kubernetes.DefaultServiceAccountPath + `
		exec chroot --userspec="$user" "$root" "$entrypoint"`
)

// output runs a command in the example's directory. It must succeed.
func (s *space) output(cmd *exec.Cmd) string {
	s.Helper()
	var stderr strings.Builder
	cmd.Dir, cmd.Stderr = example, &stderr
	out, err := cmd.Output()
	if err != nil {
		s.Fatalf("%s: %v\n%s%s", cmd, err, out, &stderr)
	}
	return strings.TrimSpace(string(out))
}

// shell runs a script in the example's directory, and returns its output.
func (s *space) shell(script string, args ...string) string {
	s.Helper()
	return s.output(exec.CommandContext(s.Context(), "sh", append([]string{"-ec", script, "sh"}, args...)...))
}

// An image is the directory with the files of a container, and how to run it.
type image struct{ root, user, entrypoint string }

// unpack gets testImage from Docker.
func (s *space) unpack() image {
	s.Helper()
	root := s.TempDir()
	s.shell(`id=$(docker create "$1"); trap 'docker rm $id' EXIT; docker export $id | tar -xC "$2"; mkdir -p "$2$3"`,
		testImage, root, kubernetes.DefaultServiceAccountPath)
	user, entrypoint, _ := strings.Cut(s.shell(`docker inspect -f '{{.Config.User}},{{index .Config.Entrypoint 0}}' "$1"`, testImage), ",")
	if !regexp.MustCompile(`^[1-9]\d*(:|$)`).MatchString(user) {
		s.Fatalf("the image's user is %q, but runAsNonRoot needs a number other than 0", user)
	}
	return image{root, user, entrypoint}
}

// A running pod runs the program of the example.
type running struct {
	*space
	name  string // of the pod
	node  string
	lines chan string // of its log
}

// runPod starts a pod as kubelet would: it runs the image on a host, with the pod's
// environment and service account. When the test ends, the program gets a SIGTERM, and
// must exit with status 0.
func (s *space) runPod(name string, from image, h *hosts.Host) *running {
	s.Helper()
	pod, err := s.api.CoreV1().Pods(s.name).Get(s.Context(), name, metav1.GetOptions{})
	s.must(err)
	if wanted := pod.Spec.Containers[0].Image; wanted != printedImage {
		s.Fatalf("%s needs the image %s, but the README builds %s", name, wanted, printedImage)
	}
	mount := s.mount(s.token(pod.Spec.ServiceAccountName, pod))
	s.shell(`chmod -R a+rX "$1"`, mount)
	cmd := h.Command(context.Background(), "sh", "-ec", inPod, "sh", from.root, from.user, from.entrypoint, mount)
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
		case from.FieldRef != nil && from.FieldRef.FieldPath == "metadata.namespace":
			value = pod.Namespace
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

// awaitGreetings waits until a pod has logged a greeting from each of the other nodes.
func (r *running) awaitGreetings(nodes ...string) {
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
				delete(missing, before[strings.LastIndex(before, " ")+1:]) // skip the timestamp
			}
		case <-late.C:
			r.Fatalf("after %s, %s has no greeting from %q:\n%s", soon, r.name, slices.Sorted(maps.Keys(missing)), strings.Join(log, "\n"))
		}
	}
}
