//go:build linux

package kubernetes_test

import (
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/internal/diagnostics"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/strategy/kubernetes"
	corev1 "k8s.io/api/core/v1"
)

// testLease checks that the guide's rule is enough for the lease, that each of its verbs is needed, and that only one of
// several swaps wins.
func testLease(s *space) {
	const guide = "layers/docs/two-nodes.md"
	const pattern = `apiGroups: \[coordination.k8s.io\]\s+resources: \[leases\]\s+verbs: \[(.*)\]`
	verbs, server := strings.Split(testutil.Find(s, guide, pattern), ", "), s.plane.Forward()
	leaseFor := func(account string, verbs []string) kubernetes.Strategy {
		s.addAccount(account)
		s.grant(account, rule("coordination.k8s.io/leases", verbs...))
		return kubernetes.Strategy{Service: service, APIServer: server, ServiceAccountPath: s.mount(s.token(account, nil))}
	}

	lease := leaseFor("all", verbs)
	testutil.Await(s, soon, "the permission", func() bool { _, err := lease.Swap(s.Context(), "", "", ""); return err == nil })
	for round := range 3 { // the first one creates the object
		old := testutil.MustGet(lease.Swap(s.Context(), "shop", "other", "other"))
		var wins atomic.Int32
		var rivals sync.WaitGroup
		for i := range 5 {
			rivals.Go(func() {
				next := fmt.Sprint("v1 ", round, i)
				if text, err := lease.Swap(s.Context(), "shop", old, next); err != nil {
					s.Error(err)
				} else if text == next {
					wins.Add(1)
				}
			})
		}
		if rivals.Wait(); wins.Load() != 1 {
			s.Errorf("%d swaps replaced %q, want 1", wins.Load(), old)
		}
	}

	for i, verb := range verbs {
		lease := leaseFor("no-"+verb, slices.Delete(slices.Clone(verbs), i, i+1))
		_, err := lease.Swap(s.Context(), verb, "", "a")
		if err == nil {
			_, err = lease.Swap(s.Context(), verb, "a", "a")
		}
		if !testutil.Has(fmt.Sprint(err), "no-"+verb+" … its Role needs … [leases], verbs: [get, create, update]") {
			s.Errorf("without %s, the error is %v", verb, err)
		}
	}
}

// testNarrowLease limits get and update to the name that a denied request logs, as the guide says.
func testNarrowLease(s *space) {
	const account, leases = "narrow", "coordination.k8s.io/leases"
	s.addAccount(account)
	lease := kubernetes.Strategy{Service: service, APIServer: s.plane.Forward(), ServiceAccountPath: s.mount(s.token(account, nil))}
	_, err := lease.Swap(s.Context(), "shop", "", "a")
	denial := regexp.MustCompile(`^lease (\S+): .*access denied`).FindStringSubmatch(fmt.Sprint(err))
	if denial == nil {
		s.Fatalf("without a Role, the error is %v; want a denial that names the object", err)
	}

	named := rule(leases, "get", "update")
	named[0].ResourceNames = denial[1:]
	s.grant(account, append(named, rule(leases, "create")...))
	testutil.Await(s, soon, "the permission", func() bool { text, _ := lease.Swap(s.Context(), "shop", "", "a"); return text == "a" })
	if text, err := lease.Swap(s.Context(), "shop", "a", "b"); text != "b" {
		s.Errorf("the lease has %q (%v), want b", text, err)
	}
	if _, err := lease.Swap(s.Context(), "other", "", "a"); !testutil.Has(fmt.Sprint(err), "access denied") {
		s.Errorf("for another Lease, the error is %v; want a denial", err)
	}
}

// testPair cuts off the pod whose address sorts first. Kubernetes keeps calling it ready, so without a lease, the other
// one would wait forever.
func testPair(a *app) {
	a.deploy(pairImage)
	a.shell("kubectl scale deployment/web --replicas=2")
	a.awaitPods(2)
	pause(a.Context(), 20*time.Second) // until both have promised
	pods := a.pods()
	slices.SortFunc(pods, func(p, q corev1.Pod) int { return strings.Compare(p.Status.PodIP+":", q.Status.PodIP+":") })

	client := a.client(true)
	statusOf := func(pod corev1.Pod) (st diagnostics.Status) {
		get(client, "http://"+pod.Status.PodIP+":6060/status.json", &st)
		return st
	}
	leads := func(st diagnostics.Status) bool {
		return len(st.Singletons) == 1 && slices.Contains(st.Singletons[0].RunsOn, st.Self)
	}
	a.checkQuiet()

	a.isolate(pods[0])
	defer a.unblock()
	began := time.Now()
	testutil.Await(a, soon, "the other pod leads alone", func() bool {
		survivor := statusOf(pods[1])
		return len(survivor.LinkDetails) == 0 && !survivor.InMinority && leads(survivor)
	})
	a.Logf("the failover took %s", time.Since(began))
	if st := statusOf(pods[0]); !st.InMinority || leads(st) {
		a.Errorf("the isolated pod goes on: %+v", st)
	}
	testutil.Await(a, soon, "the isolated pod's lease fails", func() bool { return statusOf(pods[0]).Lease == status.SourceFailing })
}
