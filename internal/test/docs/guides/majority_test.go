// These tests follow the advice against a second copy of a singleton.

package guides_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// MinMembers is a majority of the replicas. A rollout doubles the nodes, as our Deployment and our recipe for Compose do.
// A majority of those nodes would never run the job again.
func TestMajorityOfTheReplicasRunsTheJobWithoutAWarning(t *testing.T) {
	for _, replicas := range []int{2, 3, 4, testutil.Scale(5, 20)} {
		t.Run(fmt.Sprint(replicas, " replicas"), func(t *testing.T) {
			withFleet(t, func(f *fleet) {
				var log testutil.Buffer
				r := release{expect: 2, minMembers: replicas/2 + 1, log: &log}
				old := f.scaleUp(replicas, r)
				pods := f.scaleUp(replicas, r)
				time.Sleep(time.Minute)
				f.stop(old...)
				time.Sleep(6 * time.Minute)
				f.wantCopies(1)
				if strings.Contains(log.String(), "min_members") {
					f.Errorf("a node warns of MinMembers:\n%s", &log)
				}

				f.cutOff(pods[:(replicas-1)/2]...)
				time.Sleep(time.Minute)
				f.wantCopies(1)
			})
		})
	}
}

// MinMembers is a majority, and each zone has fewer pods than that. A Deployment replaces the pods of the cut-off zone.
func TestReplacedPodsRunNoSecondCopy(t *testing.T) {
	for name, test := range map[string]struct {
		pods, zone, minMembers int
		meanwhile              int // the copies that run until the pods are replaced
	}{
		"3 pods in two zones":   {pods: 3, zone: 2, minMembers: 3, meanwhile: 0},
		"3 pods in three zones": {pods: 3, zone: 1, minMembers: 2, meanwhile: 1},
		"4 pods in two zones":   {pods: 4, zone: 2, minMembers: 3, meanwhile: 0},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, func(f *fleet) {
				r := release{expect: 2, minMembers: test.minMembers}
				pods := f.scaleUp(test.pods, r)
				f.wantCopies(1)

				f.cutOff(pods[:test.zone]...)
				time.Sleep(5 * time.Minute)
				f.wantCopies(test.meanwhile)

				f.scaleUp(test.zone, r)
				time.Sleep(time.Minute)
				f.wantCopies(1)
			})
		})
	}
}

// An autoscaler runs 3 to 6 nodes. A majority of 6 doesn't always run, so the warning says not to raise MinMembers.
func TestSingletonOutlastsScalingIn(t *testing.T) {
	const fewest, most = 3, 6
	for name, test := range map[string]struct{ minMembers, want int }{
		"the same as before":                   {2, 1},
		"the default, for a job with a lease":  {0, 1},
		"a majority of the peak, at the price": {most/2 + 1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, func(f *fleet) {
				f.scaleUp(most, release{minMembers: 2})
				f.roll(release{minMembers: test.minMembers})
				f.wantCopies(1)

				f.stop(f.running()[fewest:]...)
				time.Sleep(time.Minute)
				f.wantCopies(test.want)
			})
		})
	}
}

// "Roles" in docs/members.md separates releases by roles, and not by cluster names.
func TestPreviewReleaseRunsNoSecondCopy(t *testing.T) {
	withFleet(t, func(f *fleet) {
		live := f.scaleUp(3, release{role: "v1", expect: 2, minMembers: 2})
		f.fill()
		f.scaleUp(3, release{role: "v2", expect: 2, minMembers: 2})
		time.Sleep(time.Minute)
		f.wantCopies(1)

		f.stop(live...)
		f.wantNoHarm()
	})
}
