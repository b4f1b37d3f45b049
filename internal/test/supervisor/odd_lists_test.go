package supervisor_test

import (
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/settings"
	. "github.com/libcluster-go/cluster/internal/testkit/harness"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy/fromurl"
	"github.com/libcluster-go/cluster/strategy/static"
)

// deadHosts returns addresses in the simulated network, in no particular order.
func deadHosts(n int) (nodes []cluster.Node) {
	for i := range n {
		nodes = append(nodes, cluster.Node(fmt.Sprintf("10.9.%d.%d:4370", i%250, 1+i/250)))
	}
	return nodes
}

// besideDeadHosts returns a release whose dials time out, unless they go to the second node.
func besideDeadHosts() Release {
	return Release{Silence: func(addr string) time.Duration {
		if addr == string(Node2) {
			return 0
		}
		return time.Hour
	}}
}

// The test counts goroutines, so it can't run in parallel.
func TestRule05_TheLongestListOfDeadHosts(t *testing.T) {
	testutil.SkipUnlessLong(t)
	synctest.Test(t, func(t *testing.T) {
		f := &Fleet{T: t, Net: testnet.NewNetwork(t)}
		before := runtime.NumGoroutine()
		node, live := f.Add(besideDeadHosts()), f.Add(Release{})
		node.Source.Report(List(append(deadHosts(settings.MaxNodes-1), Node2)...))

		most := 0
		for range 30 { // the mesh starts 800 dials per second
			synctest.Sleep(time.Second)
			most = max(most, runtime.NumGoroutine())
		}
		f.WantLinks("after every address has had its turn", 1, 1)
		if most > 10_000 {
			t.Errorf("%d goroutines ran at once; want about two for each of 3,750 dials", most)
		}

		f.Net.Reset(IP(1), IP(2))
		time.Sleep(2 * RetryInterval)
		f.WantLinks("after a reset", 1, 1)

		node.Sup.Stop()
		live.Sup.Stop()
		synctest.Wait()
		if left := runtime.NumGoroutine() - before; left > 0 {
			t.Errorf("Stop left %d goroutines", left)
		}
	})
}

func TestRule01_AnOverlongResultIsAFailure(t *testing.T) {
	InWorld(t, Nodes("a:1"), func(w *World) {
		src := w.StartOwn(cluster.WithRemoveGrace(-1))
		src.Report(List("a:1"))
		events := w.Sup.Events(w.Context())
		<-events

		src.Report(cluster.Answer{Nodes: deadHosts(settings.MaxNodes), Unready: Nodes("b:1"), Complete: true})
		testutil.WantErrorText(w, (<-events).Err, "limit of 20000 nodes")
		time.Sleep(time.Minute)
		w.WantEvents("nothing is dialed or disconnected", events)
	})
}

// The error for an empty static URL recommends this list.
func TestANodeThatListsOnlyLoopbackRunsAlone(t *testing.T) {
	InFleet(t, 0, func(f *Fleet) {
		alone, err := fromurl.Parse("static://127.0.0.1", map[string]fromurl.Parser{"static": fromurl.Fields(static.Strategy{})})
		testutil.Must(f, err)
		WantReadyAfter(f.T, f.Start(IP(1), alone, Release{}).Sup, 0, time.Second)
	})
}

func TestAPlaceholderIsNoNameWithoutAMesh(t *testing.T) {
	t.Setenv("LIBCLUSTER_NAME", "${APP}")
	_, err := cluster.Start([]cluster.Topology{new(Functions).Topology("test", Hosts{})})
	testutil.WantErrorText(t, err, "LIBCLUSTER_NAME … placeholder")
	err = cluster.WatchNodes(testutil.Within(t, time.Minute), Hosts{}, func([]cluster.Node) {})
	testutil.WantErrorText(t, err, "LIBCLUSTER_NAME … placeholder")
}
