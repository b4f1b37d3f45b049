//go:build linux

package kubernetes_test

import (
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/readme"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	corev1 "k8s.io/api/core/v1"

	"github.com/libcluster-go/cluster/internal/test/e2e/kubernetes/controlplane"
)

const guide, guideImage = "docs/kubernetes.md", "guide:latest"

// serviceBefore is the reader's Deployment before the guide changes it.
const serviceBefore = `apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: %d
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      serviceAccountName: web
      containers: [{name: web, image: "%s", imagePullPolicy: Never}]
`

// loadGuide gives the machine an image with the guide's program and /cluster.
func loadGuide(t *testing.T, machine *controlplane.Machine) {
	t.Helper()
	source, command := filepath.Join(t.TempDir(), "main.go"), filepath.Join(t.TempDir(), "cluster")
	testutil.ReplaceFile(t, source, testutil.Find(t, guide, "(?s)```go\n(package main\n.*?)```"))
	testutil.Must(t, os.Rename(testutil.Build(t, testutil.Root(t), "./cmd/cluster", "CGO_ENABLED=0"), command))
	machine.LoadProgram(guideImage, source, command)
}

// A reader follows the guide. Helm takes minutes to build, so the reader fills in the templates, and uses kubectl.
type reader struct {
	*app
	replicas int
}

// followGuide returns a test that takes a service through its life. After each step, all pods must be one cluster.
func followGuide(replicas int) func(*app) {
	return func(a *app) {
		r := reader{a, replicas}
		for _, step := range []struct {
			name string
			take func()
		}{
			{"the first deploy", r.firstDeploy},
			{"a rollout with the default surge", r.defaultRollout},
			{"a bad release and its rollback", r.rollBack},
			{"deploys over a stalled one", r.deployOverStalled},
			{"a partition", r.partition},
			{"a killed pod", r.killPod},
		} {
			a.Log(step.name)
			step.take()
			r.awaitOneCluster()
		}
	}
}

func (r reader) firstDeploy() {
	r.shell("kubectl create serviceaccount web")
	r.shell("kubectl apply -f - <<'EOF'\n" + fmt.Sprintf(serviceBefore, r.replicas, controlplane.PauseImage) + "EOF")
	r.awaitPods(r.replicas)

	r.shell(testutil.Find(r, guide, readme.Commands("2. Create the secret")))
	r.shell("kubectl apply -f - <<'EOF'\n" + r.template(0) + "EOF")
	r.release()
	r.shell("kubectl rollout status deployment/web")
}

func (r reader) defaultRollout() {
	r.shell(`kubectl patch deployment web --patch '{"spec": {"strategy": null}}'`)
	if surge := r.shell("kubectl get deployment web -o jsonpath={.spec.strategy.rollingUpdate.maxSurge}"); surge != "25%" {
		r.Fatalf("maxSurge is %q, want the default", surge)
	}
	r.shell("kubectl rollout restart deployment/web; kubectl rollout status deployment/web")
	r.wantJoined()
	if r.replicas == 1 {
		r.checkQuiet("this node is alone") // it can't tell itself from a release whose discovery misses the others
	} else {
		r.checkQuiet()
	}
}

func (r reader) rollBack() {
	old := r.podsInService()
	r.shell(`kubectl create secret generic wrong --from-literal=secret="$(openssl rand -base64 32)"`)
	r.release("name: web-cluster", "name: wrong")
	r.wantStall(old, "the secrets differ")
	r.wantLogged("The secrets don't match")

	r.shell("kubectl rollout undo deployment/web")
	r.awaitWhileServing(old, "the bad pod to end", func() bool { return len(r.pods()) == r.replicas })
}

// deployOverStalled ships one bad release after another, and then a good one, without ever rolling back.
func (r reader) deployOverStalled() {
	old := r.podsInService()
	r.blockNewConnections(r.pods(), "drop")
	r.shell("kubectl rollout restart deployment/web")
	r.wantStall(old, "port 4370")
	r.wantLogged("The pod can't connect")

	r.release("value: web-nodes", "value: misspelled")
	r.awaitStall(old, "discovery is failing")
	r.awaitWhileServing(old, "the blocked pod to end", func() bool { return len(r.pods()) == r.replicas+1 })
	r.unblock() // now the old pods can dial the new one
	r.wantStall(old, "finds no member")
	r.wantLogged("Discovery fails")

	r.release("    spec:\n", "    spec:\n      serviceAccountName: default\n")
	r.wantStall(old, testutil.Find(r, guide, "hint begins with `([^`]+)`"))

	r.release("value: "+r.namespace+".web", "value: renamed", "    spec:\n", "    spec:\n      serviceAccountName: web\n")
	r.wantStall(old, "LIBCLUSTER_NAME differs")

	r.release()
	r.shell("kubectl rollout status deployment/web")
	if now := r.podsInService(); slices.ContainsFunc(now, func(name string) bool { return slices.Contains(old, name) }) {
		r.Errorf("after a good release, the pods are %s; want none of %s", now, old)
	}
	r.wantJoined()
}

// wantJoined checks that the pods of a finished rollout have joined the old cluster, instead of replacing it.
func (r reader) wantJoined() {
	r.Helper()
	r.awaitPods(r.replicas)
	for _, pod := range r.pods() {
		log := r.shell("kubectl logs " + pod.Name)
		if before, _, isReady := strings.Cut(log, "this node is ready"); !isReady || !strings.Contains(before, "node connected") {
			r.Errorf("%s didn't connect to a peer before it became ready:\n%s", pod.Name, log)
		}
	}
}

// partition cuts off the pod that wins a tie. All pods must stay in service, but only one side may have the majority.
func (r reader) partition() {
	serving, pods := r.podsInService(), r.podsByAddress()
	r.isolate(pods[0])
	r.awaitWhileServing(serving, "one side to have the majority", func() bool {
		for i, pod := range pods {
			isCutOff := i == 0
			wins := isCutOff == (r.replicas <= 2)
			if r.probe(pod, "majority") != wins || r.replicas > 1 && r.probe(pod, fmt.Sprint("members=", r.replicas)) {
				return false
			}
		}
		return true
	})
	r.keepServing(serving, stallsFor)
	r.unblock()

	// The pod may reach its peers seconds before its next try at the API server.
	testutil.Await(r, scriptWithin, "discovery to recover", func() bool {
		return !strings.Contains(r.shell(r.doctor()+" || true"), "PROBLEM")
	})
}

// killPod crashes the pod that wins a tie, and then deletes it by force. Neither may cost the others their majority.
func (r reader) killPod() {
	pods := r.podsByAddress()
	victim, survivors := pods[0], pods[1:]
	awaitWithMajority := func(what string, met func(corev1.Pod) bool) {
		testutil.Await(r, scriptWithin, what, func() bool {
			for _, pod := range survivors {
				if !r.probe(pod, "majority") {
					r.Fatalf("%s has lost the majority: %s", pod.Name, r.fetch(probeURL(pod, "majority")))
				}
			}
			return slices.ContainsFunc(r.pods(), met)
		})
	}

	testutil.Must(r, r.machine.Kill(r.Context(), victim))
	awaitWithMajority("the container to restart", func(pod corev1.Pod) bool {
		return pod.Name == victim.Name && inService(pod) && pod.Status.ContainerStatuses[0].RestartCount == 1
	})
	r.awaitOneCluster()

	r.shell("kubectl delete pod --force --grace-period=0 " + victim.Name)
	awaitWithMajority("a replacement", func(pod corev1.Pod) bool {
		return inService(pod) && !slices.ContainsFunc(pods, func(old corev1.Pod) bool { return old.Name == pod.Name })
	})
	testutil.Await(r, scriptWithin, "the deleted pod's process to end", func() bool {
		return !strings.Contains(r.shell(r.doctor()+" || true"), victim.Status.PodIP+":")
	})
}

// template returns one of the guide's blocks of YAML, as Helm would render it.
func (r reader) template(i int) string {
	render := strings.NewReplacer("{{ .Release.Name }}", "web", "{{ .Release.Namespace }}", r.namespace)
	return render.Replace(testutil.FindAll(r, guide, "(?s)```yaml\n(.*?)```")[i])
}

// release merges the guide's settings into the Deployment. The mistakes are pairs of old and new text.
func (r reader) release(mistakes ...string) {
	r.Helper()
	patch := strings.Replace(r.template(1), "- name: web\n", "- name: web\n          image: "+guideImage+"\n", 1)
	r.shell("kubectl patch deployment web --patch-file /dev/stdin <<'EOF'\n" +
		strings.NewReplacer(mistakes...).Replace(patch) + "EOF")
}

// wantLogged waits for the message that a section of the guide begins with.
func (r reader) wantLogged(section string) {
	r.Helper()
	message := testutil.Find(r, guide, "### "+section+".*\n\n[^`]*`([^`]+)`")
	testutil.Await(r, scriptWithin, "a pod to log "+message, func() bool { return len(r.logged(message)) > 0 })
}

// awaitOneCluster waits until every pod sees all the others and is in the majority, and then runs the guide's check.
func (r reader) awaitOneCluster() {
	r.Helper()
	r.awaitPods(r.replicas)
	for _, pod := range r.pods() {
		query := fmt.Sprint("majority&members=", r.replicas)
		testutil.Await(r, scriptWithin, pod.Name+" to pass "+query, func() bool { return r.probe(pod, query) })
	}
	r.wantConnected(r.doctor())
}

func (r reader) doctor() string { return testutil.Find(r, guide, readme.Block("kubectl exec")) }

func (r reader) podsByAddress() []corev1.Pod {
	return slices.SortedFunc(slices.Values(r.pods()), func(a, b corev1.Pod) int {
		return strings.Compare(a.Status.PodIP+":4370", b.Status.PodIP+":4370")
	})
}

func (r reader) probe(pod corev1.Pod, query string) bool {
	return get(r.client(false), probeURL(pod, query), nil)
}

func probeURL(pod corev1.Pod, query string) string {
	return "http://" + pod.Status.PodIP + ":8080/readyz?" + query
}
