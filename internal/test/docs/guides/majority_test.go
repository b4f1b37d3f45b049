// These tests follow the advice against a second copy of a singleton, mostly "Set a quorum" in layers/docs/singleton.md.

package guides_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	. "github.com/libcluster-go/cluster/internal/testkit/harness"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// MinMembers is a majority of a fixed group. A rollout briefly doubles the nodes, as our recipe for Compose does.
func TestMajorityOfTheReplicasRunsTheJobWithoutAWarning(t *testing.T) {
	for _, replicas := range []int{2, 3, 4, testutil.Scale(5, 20)} {
		t.Run(fmt.Sprint(replicas, " replicas"), func(t *testing.T) {
			withFleet(t, func(f *fleet) {
				r := Release{MinMembers: replicas/2 + 1}
				old := f.ScaleUp(replicas, r)
				pods := f.ScaleUp(replicas, r)
				time.Sleep(time.Minute)
				f.Remove(old...)
				time.Sleep(6 * time.Minute)
				f.wantCopies(1)
				for _, p := range append(old, pods...) {
					if strings.Contains(p.Logs.String(), "min_members") {
						f.Errorf("a node warns of MinMembers:\n%s", &p.Logs)
					}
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
				r := Release{MinMembers: test.minMembers}
				pods := f.ScaleUp(test.pods, r)
				f.wantCopies(1)

				f.cutOff(pods[:test.zone]...)
				time.Sleep(5 * time.Minute)
				f.wantCopies(test.meanwhile)

				f.ScaleUp(test.zone, r)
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
		"the default":                          {0, 1},
		"a majority of the peak, at the price": {most/2 + 1, 0},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, func(f *fleet) {
				f.ScaleUp(most, Release{MinMembers: 2})
				f.Roll(Release{MinMembers: test.minMembers})
				f.wantCopies(1)

				f.Remove(f.Pods()[fewest:]...)
				time.Sleep(time.Minute)
				f.wantCopies(test.want)
			})
		})
	}
}

// "Roles" in docs/owners.md separates releases by roles, and not by cluster names.
func TestPreviewReleaseRunsNoSecondCopy(t *testing.T) {
	withFleet(t, func(f *fleet) {
		live := f.ScaleUp(3, Release{Options: withRole("v1")})
		f.fill()
		f.ScaleUp(3, Release{Options: withRole("v2")})
		time.Sleep(time.Minute)
		f.wantCopies(1)

		f.Remove(live...)
		f.wantNoHarm()
	})
}
