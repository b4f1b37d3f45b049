package supervisor_test

import (
	"fmt"
	"runtime"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/config/settings"
	. "github.com/libcluster-go/cluster/internal/testkit/harness"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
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
			time.Sleep(time.Second)
			synctest.Wait()
			most = max(most, runtime.NumGoroutine())
		}
		f.WantLinks("after every address has had its turn", 1, 1)
		if most > 10_000 {
			t.Errorf("%d goroutines ran at once; want about two for each of 4,096 dials", most)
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
