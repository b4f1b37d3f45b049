//go:build linux

package kubernetes_test

import (
	"context"
	"os"
	"os/exec"
	"reflect"
	"strings"

	corev1 "k8s.io/api/core/v1"
	metav1 "k8s.io/apimachinery/pkg/apis/meta/v1"

	"github.com/libcluster-go/cluster/internal/test/e2e/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/readme"
)

const replicas = 3 // in the Deployment and in the StatefulSet

// testRecipe runs the guide's commands for Kubernetes, and then the image that they have built
// in each pod that the controllers create. All pods must greet each other, including those of
// the example's StatefulSet.
func testRecipe(s *space) {
	recipe := readme.Recipe(s, `## Kubernetes\n\n(?:.+\n)+\n((?:    .+\n)+)`)
	if text, err := os.ReadFile(example + "/README.md"); !strings.Contains(string(text), recipe) {
		s.Errorf("the example's README lacks these commands (%v):\n%s", err, recipe)
	}
	build, deploy, _ := strings.Cut(recipe, "\n")
	s.Cleanup(func() {
		_ = os.Remove(example + "/node")
		_ = exec.CommandContext(context.Background(), "docker", "rmi", testImage).Run()
	})
	s.shell(strings.ReplaceAll(build, printedImage, testImage))
	s.output(s.plane.Shell(s.Context(), s.name, "CLUSTER_SECRET='"+secret+"'\n"+deploy))
	deployed := s.awaitPods("ReplicaSet", replicas)
	s.output(s.plane.Shell(s.Context(), s.name, "kubectl apply -f manifests/statefulset.yaml"))

	roles, err := s.api.RbacV1().Roles(s.name).List(s.Context(), metav1.ListOptions{})
	s.must(err)
	if least := rule(slicesResource, "list", "watch"); len(roles.Items) != 1 || !reflect.DeepEqual(roles.Items[0].Rules, least) {
		s.Errorf("the roles are %+v, want one with the least rules, %+v", roles.Items, least)
	}
	var nodes []string
	image := s.unpack()
	var all []*running
	for i, pod := range append(deployed, s.awaitPods("StatefulSet", replicas)...) {
		s.place(pod.Name, s.free[i])
		nodes = append(nodes, bind(s.free[i]))
		all = append(all, s.runPod(pod.Name, image, s.free[i]))
	}
	for _, r := range all {
		r.awaitGreetings(nodes...)
	}
}

// place runs a pod on a host, as the scheduler and kubelet would.
func (s *space) place(pod string, h *hosts.Host) {
	s.Helper()
	s.must(s.api.CoreV1().Pods(s.name).Bind(s.Context(), &corev1.Binding{
		ObjectMeta: metav1.ObjectMeta{Name: pod}, Target: corev1.ObjectReference{Kind: "Node", Name: machine},
	}, metav1.CreateOptions{}))
	s.assignHost(pod, h)
}

// awaitPods waits for n pods with this kind of owner.
func (s *space) awaitPods(owner string, n int) (pods []corev1.Pod) {
	s.Helper()
	ctx, cancel := context.WithTimeout(s.Context(), soon)
	defer cancel()
	w, err := s.api.CoreV1().Pods(s.name).Watch(ctx, metav1.ListOptions{})
	s.must(err)
	defer w.Stop()
	for e := range w.ResultChan() {
		pod, ok := e.Object.(*corev1.Pod)
		if ok && e.Type == "ADDED" && pod.OwnerReferences[0].Kind == owner {
			if pods = append(pods, *pod); len(pods) == n {
				return pods
			}
		}
	}
	s.Fatalf("after %s there are %d pods of a %s, want %d", soon, len(pods), owner, n)
	return nil
}
