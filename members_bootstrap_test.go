package cluster_test

import (
	"context"
	"fmt"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/inside"
	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/internal/testkit/simnet"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/keyed"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestBootstrapExpectStallsBadRollouts(t *testing.T) {
	t.Parallel()
	releases := map[string]release{
		"another name":   {mesh: mesh.Config{Cluster: "renamed"}},
		"another source": {service: "renamed"},
	}
	for verb, answer := range map[string]error{"drops": nil, "refuses": syscall.ECONNREFUSED} {
		releases[verb+" inbound"] = release{firewall: simnet.Firewall{Inbound: true, Answer: answer}}
		releases[verb+" outbound"] = release{firewall: simnet.Firewall{Outbound: true, Answer: answer}}
		releases[verb+" both"] = release{firewall: simnet.Firewall{Inbound: true, Outbound: true, Answer: answer}}
	}

	for name, bad := range releases {
		bad.expect = 2
		for _, size := range rolloutSizes() {
			for order, stopsFirst := range map[string]bool{"starts first": false, "stops first": true} {
				withDeployment(t, fmt.Sprint(name, "/", size, "/", order), func(d *deployment) {
					d.wantReady(time.Second, d.deploy(size, release{expect: 2})...)
					d.repair(d.wantStall(bad, stopsFirst), size)
				})
			}
		}
	}
}

// wantStall rolls out a bad release, and returns the pod at which it stalls. That is the first, or the second if one
// direction works.
func (d *deployment) wantStall(bad release, stopsFirst bool) *instance {
	d.Helper()
	oneWay := bad.firewall.Inbound != bad.firewall.Outbound
	for i, old := range slices.Clone(d.instances) {
		if stopsFirst {
			d.remove(old)
		}
		next := d.deploy(1, bad)[0]
		if !d.readyWithin(70*time.Second, next) {
			cause := "1 of the 2 … CLUSTER_BOOTSTRAP_EXPECT"
			seesSilence := d.api && bad.firewall != (simnet.Firewall{}) && bad.firewall.Answer == nil
			if seesSilence || len(linked(next.sup)) > 0 {
				cause = "TCP to port 4370"
			}
			next.wantCause(d.T, cause)
			return next
		}

		if i > 0 || !oneWay {
			break
		}
		d.wantOneCluster(len(d.instances))
		d.remove(old)
	}
	d.Fatal("the rollout goes on")
	return nil
}

// repair replaces the stalled pod, and then all others, with a good release.
func (d *deployment) repair(stalled *instance, size int) {
	d.Helper()
	good := release{expect: 2}
	d.remove(stalled)
	d.wantReady(6*time.Second, d.deploy(size-len(d.instances), good)...)
	if stalled, _ := d.rollOut(good); stalled != nil {
		d.Fatalf("the repaired release has stalled: %s", stalled.sup.Status().NotReady)
	}
	time.Sleep(time.Second) // the peers of the last old pod have yet to report that it has left
	d.wantOneCluster(size)
}

func (d *deployment) wantOneCluster(size int) {
	d.Helper()
	for _, p := range d.instances {
		if got := p.sup.Members().Len(); got != size {
			d.Errorf("%s has %d members, want %d", p.host.IP(), got, size)
		}
	}
}

// The new pod takes the only other address in its source for its own.
func TestBootstrapExpectStallsAPodWithACopiedAddress(t *testing.T) {
	t.Parallel()
	withDeployment(t, "copied", func(d *deployment) {
		d.wantReady(time.Second, d.deploy(1, release{})...)
		if stalled, _ := d.rollOut(release{expect: 2, mesh: mesh.Config{Advertise: string(node1)}}); stalled == nil {
			d.Fatal("the rollout has finished")
		}
	})
}

func TestBootstrapExpectCountsOnlyToStartACluster(t *testing.T) {
	t.Parallel()
	withDeployment(t, "three", func(d *deployment) {
		three := release{expect: 3}
		pods := d.deploy(2, three)
		if d.readyWithin(100*time.Second, pods[0]) || pods[1].isReady() {
			d.Fatal("two pods have started a cluster")
		}
		last := d.deploy(1, three)[0]
		d.wantReady(time.Second, d.instances...)

		d.remove(pods[0])
		d.remove(pods[1])
		time.Sleep(time.Minute)
		d.wantReady(time.Second, last, d.deploy(1, three)[0])
	})
}

func TestBootstrapExpectIgnoresAStoppingPod(t *testing.T) {
	t.Parallel()
	withDeployment(t, "two", func(d *deployment) {
		testutil.Must(d, d.deploy(1, release{expect: 2})[0].sup.Drain(d.Context()))
		if d.readyWithin(time.Minute, d.deploy(1, release{expect: 2})...) {
			d.Fatal("the pod has started a cluster with the one that it replaces")
		}
	})
}

// The old pod may have values to hand over.
func TestAnyPeerThatHasJoinedIsEnough(t *testing.T) {
	t.Parallel()
	for _, state := range []string{"held back", "stopping", "stopping, and never ready"} {
		withDeployment(t, state, func(d *deployment) {
			old := d.deploy(1, release{})[0]
			if state != "stopping, and never ready" {
				d.wantReady(time.Second, old)
			}
			old.sup.SetReady(false)
			d.publish()
			if state != "held back" {
				testutil.Must(d, old.sup.Drain(d.Context()))
			}
			d.wantReady(time.Second, d.deploy(1, release{expect: 3})...)
		})
	}
}

func TestBootstrapExpectCountsYourOwnConnections(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		src := newSource()
		topology := new(functions).topology("own", src)
		topology.Self = "me:1"
		w.start([]cluster.Topology{topology}, inside.WithTransport(nil), cluster.WithBootstrapExpect(3))

		src.report(list("me:1", "a:1"))
		ctx, cancel := context.WithTimeout(w.Context(), time.Hour)
		defer cancel()
		wantLines(w.T, w.sup.WaitReady(ctx), []string{"2 of the 3"})

		src.report(list("me:1", "a:1", "b:1"))
		wantReadyAfter(w.T, w.sup, 0, 0)
		src.drop("me:1")
		wantReadyAfter(w.T, w.sup, 0, 0)
	})
}

func TestWaitingNodeAcknowledgesNothingAndStopsAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		network := testnet.NewNetwork(t)
		results := make(chan error, 4)
		start := func(n cluster.Node) *cluster.Supervisor {
			sup, err := cluster.New([]cluster.Topology{{Name: "web", Strategy: hosts{node1, node2, node3}}},
				cluster.WithMesh(network.Boot(n.Host()).Config(mesh.Config{})), cluster.WithBootstrapExpect(3), quiet())
			testutil.Must(t, err)
			counts, err := keyed.New(sup, "counts", keyed.Options[int]{})
			testutil.Must(t, err)
			testutil.Must(t, sup.Start())

			do := func() { results <- counts.Do(t.Context(), "key", func(n *int) error { *n++; return nil }) }
			go do()
			time.AfterFunc(time.Minute, do) // is still waiting when the node stops
			return sup
		}
		first, second := start(node1), start(node2)
		time.Sleep(time.Minute + time.Second)

		began := time.Now()
		testutil.Must(t, first.Shutdown(t.Context()))
		second.Stop()
		for range cap(results) {
			if <-results == nil {
				t.Error("Do has succeeded")
			}
		}
		if took := time.Since(began); took > 100*time.Millisecond {
			t.Errorf("the nodes and their calls took %s to stop", took)
		}
	})
}

func TestBootstrapExpectFromTheEnvironment(t *testing.T) {
	t.Setenv("CLUSTER_BOOTSTRAP_EXPECT", "2")
	for option, want := range map[int]transport.Reason{0: transport.Joining, 1: ""} {
		synctest.Test(t, func(t *testing.T) {
			w := newWorld(t)
			w.startOne(cluster.WithBootstrapExpect(option)).report(list("me:1"))
			w.wantReason(fmt.Sprint("with the option at ", option), want)
		})
	}

	for _, value := range []string{"two", "-1", "2.5"} {
		t.Setenv("CLUSTER_BOOTSTRAP_EXPECT", value)
		_, err := cluster.New(nil)
		wantLines(t, err, []string{fmt.Sprintf("CLUSTER_BOOTSTRAP_EXPECT is %q", value)})
	}
	_, err := cluster.New(nil, cluster.WithBootstrapExpect(-1))
	wantLines(t, err, []string{"WithBootstrapExpect(-1)"})
}

// The running node is listed only by the source that fails.
func TestNodeDoesNotStartAloneWhileOneSourceFails(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		failing := newSource()
		w.start([]cluster.Topology{{Name: "empty", Strategy: hosts{}}, {Name: "real", Strategy: failing}})
		failing.report(failure())
		testutil.WantErrorText(w, w.sup.WaitReady(testutil.Within(w, 5*time.Minute)), `"real"`)

		failing.report(list("a:1"))
		testutil.Must(w, w.sup.WaitReady(testutil.Within(w, time.Minute)))
		w.wantLinked("after the source has recovered", "a:1")
	})
}
