// These tests follow "Use a StatefulSet" in examples/kubernetes/README.md.

package guides_test

import (
	"bytes"
	"os"
	"syscall"
	"testing"
	"time"

	. "github.com/libcluster-go/cluster/internal/testkit/harness"
	"github.com/libcluster-go/cluster/internal/testkit/simnet"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// podOf returns a release with the bootstrap number that the manifest gives the pod with that index.
func podOf(r Release, index int) Release {
	manifest := testutil.MustGet(os.ReadFile("../../../../examples/kubernetes/manifests/statefulset.yaml"))
	if bytes.Contains(manifest, []byte("LIBCLUSTER_BOOTSTRAP_EXPECT")) && bytes.Contains(manifest, []byte("/pod-index")) {
		r.Expect = index
	}
	return r
}

func startStatefulSet(d *Deployment) (pods []*Instance) {
	for i := range 3 {
		pods = append(pods, d.ScaleUp(1, podOf(Release{}, i))...)
	}
	return pods
}

func TestStatefulSetStallsAReleaseThatSeesNoOldPod(t *testing.T) {
	for name, bad := range map[string]Release{
		"a renamed Service":  {Service: "renamed"},
		"a rejecting policy": {Firewall: simnet.Firewall{Inbound: true, Outbound: true, Answer: syscall.ECONNREFUSED}},
	} {
		RunInFleet(t, name, func(f *Fleet) {
			d := &Deployment{Fleet: f, API: true}
			last := d.Replace(startStatefulSet(d)[2], podOf(bad, 2))
			if d.ReadyWithin(10*time.Minute, last) {
				f.Fatal("the last pod has started a second cluster")
			}
			d.WantReady(10*time.Second, d.Replace(last, podOf(Release{}, 2)))
		})
	}
}

func TestStatefulSetsMustBeUpdatedOneAtATime(t *testing.T) {
	InFleet(t, 0, func(f *Fleet) {
		d, bad := &Deployment{Fleet: f, API: true}, podOf(Release{Service: "renamed"}, 2)
		first, second := startStatefulSet(d), startStatefulSet(d)
		last := d.Replace(first[2], bad)
		if d.ReadyWithin(10*time.Minute, last) {
			f.Fatal("one update hasn't stalled")
		}
		if !d.ReadyWithin(time.Minute, last, d.Replace(second[2], bad)) {
			f.Error("two updates have stalled too; the warning may be outdated")
		}
	})
}
