package specpeer_test

import (
	"errors"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/test/specpeer"
	"github.com/libcluster-go/cluster/internal/testkit/harness"
	"github.com/libcluster-go/cluster/internal/testkit/inside"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestReadsWhyANodeWaits(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startCluster(t, mesh.Config{})
		c.PowerOff(1)
		c.PowerOff(2)
		testutil.Must(t, c.Node(0).SetTopology(cluster.Topology{Name: "clustertest", Strategy: harness.Polls(harness.Failure())}))
		time.Sleep(time.Minute)

		got := join(t, c, specpeer.Config{Node: "guest@10.0.1.1:4370"}).Members()[0].Wait()
		waited, missing := time.Duration(got.Waited)*time.Millisecond, []string{"10.0.0.2:4370", "10.0.0.3:4370"}
		isOnTime := waited > 45*time.Second && waited < time.Minute
		if got.Standing != 1 || got.Discovery != 1 || !isOnTime || !slices.Equal(got.Missing, missing) {
			t.Errorf("got %+v; want an outvoted node whose discovery fails, and that has missed %v for about 50 seconds", got, missing)
		}
	})
}

func TestReadsANodesLease(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		store := &testutil.Lease{}
		c := clustertest.Start(t, 1, clustertest.Options{
			Mesh: mesh.Config{Secrets: []string{secret}}, Supervisor: []cluster.Option{cluster.WithLease(store)},
		})
		time.Sleep(time.Minute)
		store.Fail(errors.New("broken"))
		time.Sleep(time.Minute)

		got := join(t, c, specpeer.Config{Node: "guest@10.0.1.1:4370"}).Members()[0].Wait()
		if got.Tag == 0 || !got.Works || got.Hint == "" {
			t.Errorf("got %+v; want a tag, and a lease that has worked and now fails", got)
		}
	})
}

func TestSendsAFingerprint(t *testing.T) {
	for _, growth := range []string{"", "a field of a later release"} {
		synctest.Test(t, func(t *testing.T) {
			const service = 0xa1a2a3a4a5a6b1b2
			c := startCluster(t, mesh.Config{})
			join(t, c, specpeer.Config{Node: "guest@10.0.1.1:4370", Service: service, Growth: growth})
			links := inside.Control(c.Node(0)).Snapshot().Links
			if !slices.ContainsFunc(links, func(l linkapi.Link) bool { return l.Service == service }) {
				t.Errorf("no peer has the fingerprint: %+v", links)
			}
		})
	}
}

func TestTellsAStrangerOnlyWhetherItHasJoined(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := testnet.NewNetwork(t)
		stranger := network.Boot("10.0.0.1").Listen(mesh.Config{Secrets: []string{mesh.NewSecret()}})
		p := startOn(t, network.Boot("10.0.1.1"), specpeer.Config{Node: "10.0.1.1:4370"})
		for _, isJoining := range []bool{true, false} {
			err := stranger.Connect(t.Context(), "10.0.1.1:4370")
			if !errors.Is(err, linkapi.ErrWrongSecret) || errors.Is(err, linkapi.ErrJoining) != isJoining {
				t.Errorf("got %v; want a wrong secret, and joining: %t", err, isJoining)
			}
			p.SetReady("worker")
		}
	})
}
