//go:build linux

package kubernetes_test

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/libcluster-go/cluster/status"
	corev1 "k8s.io/api/core/v1"
)

// stuckFor is longer than any node waits for others before it joins alone.
const stuckFor = 45 * time.Second

// testOneCluster deletes all pods, and then rolls out a wrong secret. At no time may two clusters be ready.
func testOneCluster(a *app) {
	a.deploy(exampleImage)
	stop := a.background(a.watchForTwoClusters)
	defer stop()

	for _, flags := range []string{"", "--force --grace-period=0"} {
		a.shell("kubectl delete pods --all " + flags)
		a.awaitPods(replicas)
	}

	const setSecret = `kubectl create secret generic web-secret --from-literal=secret=%q --dry-run=client -o yaml |
			kubectl replace -f -
		kubectl rollout restart deployment/web`
	before := a.podsInService()
	a.shell(fmt.Sprintf(setSecret, "not the secret of the other pods"))
	pause(a.Context(), stuckFor)
	if now := a.podsInService(); !slices.Equal(now, before) {
		a.Errorf("with a wrong secret, the rollout has replaced %s by %s", before, now)
	}
	saysWhy := func(line string) bool { return strings.Contains(line, "wrong secret") }
	if !slices.ContainsFunc(a.logged(" WARN "), saysWhy) {
		a.Error("no pod warns of the wrong secret")
	}

	a.shell(fmt.Sprintf(setSecret, secret) + "; kubectl rollout status deployment/web")
}

func (a *app) podsInService() (names []string) {
	for _, pod := range a.pods() {
		if inService(pod) {
			names = append(names, pod.Name)
		}
	}
	return names
}

// watchForTwoClusters fails the test if two pods pass their probe, and have no member in common. It asks more often
// than the kubelet, and also asks deleted pods until they have ended.
func (a *app) watchForTwoClusters(ctx context.Context) {
	client := a.client(true)
	client.Timeout = time.Second // the address of a pod that has ended is silent
	known, sawReady := map[string]corev1.Pod{}, false
	for ; ctx.Err() == nil; pause(ctx, 200*time.Millisecond) {
		for _, pod := range a.pods() {
			if pod.Status.PodIP != "" {
				known[pod.Name] = pod
			}
		}

		var ready []corev1.Pod
		for name, pod := range known {
			members, answers := readyMembers(client, pod)
			if !answers {
				delete(known, name) // until it is listed again
			}
			if members == nil {
				continue
			}

			// Asking the other pod again shows that both were ready at the same time.
			for _, other := range ready {
				theirs, _ := readyMembers(client, other)
				shared := func(instance string) bool { return slices.Contains(theirs, instance) }
				if theirs != nil && !slices.ContainsFunc(members, shared) {
					a.Errorf("%s and %s are ready in different clusters", name, other.Name)
					return
				}
			}
			ready, sawReady = append(ready, pod), true
		}
	}

	if !sawReady {
		a.Error("no pod was ever seen to be ready")
	}
}

// readyMembers returns the instances of the members that a pod sees, or nil if it fails its probe.
func readyMembers(client *http.Client, pod corev1.Pod) (instances []string, answers bool) {
	url := "http://" + pod.Status.PodIP + ":8080"
	ready := get(client, url+pod.Spec.Containers[0].ReadinessProbe.HTTPGet.Path, nil)
	var current status.Status
	if answers := get(client, url+"/debug/cluster/status.json", &current); !answers || !ready {
		return nil, answers
	}

	for _, m := range current.Members {
		instances = append(instances, m.Instance)
	}
	return instances, true
}

// get reports whether a URL answers 200. It decodes the answer into result, unless that is nil.
func get(client *http.Client, url string, result any) bool {
	response, err := client.Get(url)
	if err != nil {
		return false
	}
	defer response.Body.Close()
	if response.StatusCode != http.StatusOK {
		return false
	}
	return result == nil || json.NewDecoder(response.Body).Decode(result) == nil
}
