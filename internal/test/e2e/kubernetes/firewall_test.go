//go:build linux

package kubernetes_test

import (
	"fmt"
	"slices"
	"strings"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	corev1 "k8s.io/api/core/v1"

	"github.com/libcluster-go/cluster/internal/test/e2e/kubernetes/controlplane"
)

// testFirewall rolls out while new connections to the mesh's port are dropped, as by the network policy in
// OpenAgentsInc/openagents#1709. The machine's network plugin ignores policies, so nftables does that.
func testFirewall(a *app) {
	a.deploy(singletonImage)
	testutil.Await(a, scriptWithin, "the singleton", func() bool { return len(a.logged("JOB starts")) > 0 })
	stop := a.background(a.watchForTwoClusters)
	defer stop()

	changes := func() []string { return append(a.logged("JOB "), a.logged("connected_for=")...) }
	old, names, before := a.pods(), a.podsInService(), changes()
	a.blockNewConnections(old, "drop")
	a.shell("kubectl rollout restart deployment/web")

	// The warning comes after a minute, which is longer than any node waits before it joins alone.
	testutil.Await(a, scriptWithin, "a warning that names the port", func() bool {
		if now := a.podsInService(); !slices.Equal(now, names) {
			a.Fatalf("the rollout has replaced %s by %s", names, now)
		}
		namesPort := func(line string) bool { return strings.Contains(line, "port 4370") }
		return slices.ContainsFunc(a.logged(" WARN "), namesPort)
	})
	a.awaitStall(names, "port 4370")
	if now := changes(); !slices.Equal(now, before) {
		a.Errorf("a link has ended, or the singleton has moved:\n%s", strings.Join(now, ""))
	}
	for _, pod := range old {
		if members := readyMembers(a.client(false), pod); len(members) != replicas {
			a.Errorf("%s has the members %s, want the %d old pods", pod.Name, members, replicas)
		}
	}

	a.unblock()
	a.shell("kubectl rollout status deployment/web")
	a.awaitPods(replicas)
}

// blockNewConnections applies a verdict of nftables to the mesh's port, from and to some pods. Those of other tests
// share the machine.
func (a *app) blockNewConnections(pods []corev1.Pod, verdict string) {
	var ips []string
	for _, pod := range pods {
		ips = append(ips, pod.Status.PodIP)
	}
	a.nft(fmt.Sprintf(`table ip %[1]s {
		chain forward {
			type filter hook forward priority -10
			ip saddr { %[2]s } tcp dport 4370 ct state new %[3]s
			ip daddr { %[2]s } tcp dport 4370 ct state new %[3]s
		}
	}`, a.namespace, strings.Join(ips, ", "), verdict))
}

// isolate cuts a pod off from the other pods and from the API server. The kubelet and the tests still reach it.
func (a *app) isolate(pod corev1.Pod) {
	a.nft(fmt.Sprintf(`table ip %[1]s {
		chain forward {
			type filter hook forward priority -10
			ip saddr %[2]s drop
			ip daddr %[2]s drop
		}
		chain input {
			type filter hook input priority -10
			ip saddr %[2]s tcp dport %[3]d drop
		}
	}`, a.namespace, pod.Status.PodIP, controlplane.Port))
}

// unblock undoes blockNewConnections or isolate.
func (a *app) unblock() { a.nft("delete table ip " + a.namespace) }

func (a *app) nft(script string) {
	a.Helper()
	cmd := a.host.Command(a.Context(), "nft", "-f", "-")
	cmd.Stdin = strings.NewReader(script + "\n")
	if out, err := cmd.CombinedOutput(); err != nil {
		a.Fatalf("%s: %v\n%s", script, err, out)
	}
}
