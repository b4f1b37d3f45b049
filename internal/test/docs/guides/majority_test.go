// These tests follow the advice against a second owner of a key, and against a second copy of a singleton.

package guides_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

// servers counts the processes that own one key, and pass the guard of "Give each key an owner" in sharing-work.md.
func (f *fleet) servers(minMembers int) (n int) {
	for _, p := range f.running() {
		if owner, err := p.Owner("room:42"); err == nil && owner.Self && p.Members().Len() >= minMembers {
			n++
		}
	}
	return n
}

func TestGuardLetsAtMostOneSideServe(t *testing.T) {
	for name, test := range map[string]struct {
		nodes, cutOff, replaced int
		want                    int
	}{
		"2 and 3 nodes":                 {nodes: 5, cutOff: 2, want: 1},
		"two equal zones, at the price": {nodes: 4, cutOff: 2, want: 0},
		"a zone is replaced":            {nodes: 4, cutOff: 2, replaced: 2, want: 1},
		"the larger zone is replaced":   {nodes: 3, cutOff: 2, replaced: 2, want: 1},
		"one of two nodes is replaced":  {nodes: 2, cutOff: 1, replaced: 1, want: 1},
	} {
		t.Run(name, func(t *testing.T) {
			withFleet(t, func(f *fleet) {
				minMembers := max(test.nodes/2, test.replaced) + 1 // a majority, and more than a zone that gets replaced
				all := f.scaleUp(test.nodes, release{})
				if n := f.servers(minMembers); n != 1 {
					f.Errorf("%d nodes serve the key before the partition; want 1", n)
				}

				f.cutOff(all[:test.cutOff]...)
				time.Sleep(30 * time.Second)
				f.scaleUp(test.replaced, release{})
				if n := f.servers(minMembers); n != test.want {
					f.Errorf("%d nodes serve the key; want %d", n, test.want)
				}
			})
		})
	}
}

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

// "Blue-green deployments and preview releases" in rollouts.md separates releases by roles, and not by cluster names.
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
