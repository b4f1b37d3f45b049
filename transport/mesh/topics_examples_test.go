// These tests run the code of ExampleSubscriber and ExampleMesh_Publish_shortJob through failures.

package mesh_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// A priceCopy is a node's copy of one row of a slow database, whose version is all that matters here.
type priceCopy struct {
	mu             sync.Mutex
	stored, copied int
	failures       int // how many of the next loads fail

	hangs atomic.Bool // the next load gets no answer
}

// Load reads the database immediately, but takes a second to replace the copy.
func (p *priceCopy) Load(ctx context.Context) error {
	if p.hangs.Swap(false) {
		<-ctx.Done()
		return ctx.Err()
	}

	p.mu.Lock()
	snapshot := p.stored
	p.mu.Unlock()
	time.Sleep(time.Second)

	p.mu.Lock()
	defer p.mu.Unlock()
	if p.failures > 0 {
		p.failures--
		return errors.New("the database is down")
	}
	p.copied = snapshot
	return nil
}

func (p *priceCopy) ApplyIfNewer(data []byte) {
	version, _ := strconv.Atoi(string(data))
	p.mu.Lock()
	defer p.mu.Unlock()
	p.copied = max(p.copied, version)
}

func TestLoadsOverwriteNoChange(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, prices := clustertest.Start(t, 3, clustertest.Options{}), new(priceCopy)
		store := func(version, failures int) {
			prices.mu.Lock()
			defer prices.mu.Unlock()
			prices.stored, prices.failures = version, failures
		}
		changeDuringALoad := func(version int) {
			time.Sleep(500 * time.Millisecond)
			store(version, 0)
			testutil.Must(t, c.Node(1).Mesh().Publish(t.Context(), "prices", fmt.Append(nil, version)))
		}
		expect := func(version int) {
			t.Helper()
			time.Sleep(time.Minute)
			prices.mu.Lock()
			defer prices.mu.Unlock()
			if prices.copied != version {
				t.Errorf("the copy has version %d; want %d", prices.copied, version)
			}
		}

		go changeDuringALoad(1)
		testutil.Must(t, follow(t.Context(), c.Node(0).Mesh(), prices))
		expect(1)

		c.Crash(2)
		changeDuringALoad(2)
		expect(2)

		store(3, 5) // and the node crashes before it publishes
		prices.hangs.Store(true)
		c.Crash(1)
		expect(3)
	})
}

// Node 0 changes the database, but the other nodes get neither its message nor a later gap. The example must repair
// their copies anyway.
func TestCopyRecoversWithoutAGap(t *testing.T) {
	for name, fault := range map[string]func(c *clustertest.Cluster){
		"a worker finishes during a stop": func(c *clustertest.Cluster) { _ = c.Stop(0) }, // it has no work to lose
		"a cut-off node is restarted":     func(c *clustertest.Cluster) { c.Partition([]int{0}, []int{1, 2, 3}) },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, 4, clustertest.Options{})
				copies := []*priceCopy{{}, {}, {}}
				for i, prices := range copies {
					testutil.Must(t, follow(t.Context(), c.Node(i+1).Mesh(), prices))
				}
				upToDate := func() (n int) {
					for _, prices := range copies {
						prices.mu.Lock()
						n += prices.copied
						prices.mu.Unlock()
					}
					return n
				}

				fault(c)
				time.Sleep(time.Minute)
				for _, prices := range copies {
					prices.mu.Lock()
					prices.stored = 1
					prices.mu.Unlock()
				}
				_ = c.Node(0).Mesh().Publish(context.Background(), "prices", []byte("1")) // it reaches no other node
				c.Restart(0)
				c.Heal()
				time.Sleep(time.Minute)
				if n := upToDate(); n > 0 {
					t.Fatalf("%d copies have heard of the change, so there is nothing to repair", n)
				}

				time.Sleep(5 * time.Minute)
				if n := upToDate(); n != len(copies) {
					t.Errorf("%d of %d copies are up to date", n, len(copies))
				}
			})
		})
	}
}

// The signal ends main's context, but the node serves for its Delay, and must hear of changes until then.
func TestCopyStaysCurrentWhileItsNodeStops(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c, prices := clustertest.Start(t, 2, clustertest.Options{}), new(priceCopy)
		signaled, cancel := context.WithCancel(t.Context())
		testutil.Must(t, follow(signaled, c.Node(0).Mesh(), prices))
		cancel()
		testutil.Must(t, c.Node(0).Drain(t.Context()))

		testutil.Must(t, c.Node(1).Mesh().Publish(t.Context(), "prices", []byte("1")))
		time.Sleep(time.Second)
		prices.mu.Lock()
		defer prices.mu.Unlock()
		if prices.copied != 1 {
			t.Error("the stopping node serves a stale copy")
		}
	})
}

// The outage is too short to end the links between the running nodes, so nothing else tells the subscriber to reload.
func TestJobWaitsForASilentMember(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := clustertest.NewNetwork(t)
		healthy, silent := newWebNode(t, network, "10.0.0.1"), newWebNode(t, network, "10.0.0.2")
		testutil.Must(t, errors.Join(healthy.Start(), silent.Start()))
		var told atomic.Bool
		testutil.MustGet(silent.Mesh().Subscribe("changed", mesh.Subscriber{
			Message: func(context.Context, mesh.Message) { told.Store(true) },
			Gap:     func(context.Context, cluster.Node) { told.Store(true) },
		}))
		time.Sleep(time.Minute)

		told.Store(false)
		network.Cut("10.0.0.2", "10.0.0.1")
		network.Cut("10.0.0.2", "10.0.0.9")
		time.AfterFunc(6*time.Second, network.Heal)
		testutil.Must(t, publishFromAJob(t.Context(), newWebNode(t, network, "10.0.0.9")))

		time.Sleep(time.Minute)
		if !told.Load() {
			t.Error("the job has succeeded, but a member has got neither the message nor a gap")
		}
	})
}

func TestJobFailsIfAMemberStaysUnreachable(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := clustertest.NewNetwork(t)
		testutil.Must(t, newWebNode(t, network, "10.0.0.1").Start())
		testutil.Must(t, newWebNode(t, network, "10.0.0.2").Start())
		time.Sleep(time.Minute)

		network.Cut("10.0.0.2", "10.0.0.9")
		ctx := testutil.Within(t, 5*time.Minute)
		testutil.WantError(t, publishFromAJob(ctx, newWebNode(t, network, "10.0.0.9")), context.DeadlineExceeded)
		if ctx.Err() != nil {
			t.Error("the job has no deadline of its own")
		}
	})
}

// newWebNode makes a node that discovers the given hosts, by default 10.0.0.1 and 10.0.0.2.
func newWebNode(t *testing.T, network *clustertest.Network, ip string, hosts ...cluster.Node) *cluster.Supervisor {
	t.Helper()
	if hosts == nil {
		hosts = []cluster.Node{"10.0.0.1", "10.0.0.2"}
	}
	nodes := cluster.Poll(5*time.Second, func(context.Context, cluster.Node) ([]cluster.Node, error) { return hosts, nil })
	sup, err := cluster.New([]cluster.Topology{{Name: "web", Strategy: nodes}},
		cluster.WithMesh(network.Host(ip, mesh.Config{})), cluster.WithLogger(slog.New(slog.DiscardHandler)))
	testutil.Must(t, err)
	t.Cleanup(sup.Stop)
	return sup
}

func TestJobReachesAllNodes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, hosts := clustertest.NewNetwork(t), []cluster.Node{"10.0.0.1", "10.0.0.2", "10.0.0.3"}
		newNode := func(ip string) *cluster.Supervisor { return newWebNode(t, network, ip, hosts...) }
		got := make(chan struct{}, len(hosts))
		for _, ip := range hosts {
			sup := newNode(string(ip))
			_, err := sup.Mesh().Subscribe("changed", mesh.Subscriber{Message: func(context.Context, mesh.Message) { got <- struct{}{} }})
			testutil.Must(t, errors.Join(err, sup.Start()))
		}
		time.Sleep(time.Minute)

		network.Cut("10.0.0.9", "10.0.0.3")
		time.AfterFunc(time.Second, network.Heal)
		testutil.Must(t, publishFromAJob(t.Context(), newNode("10.0.0.9")))
		if time.Sleep(time.Second); len(got) != len(hosts) {
			t.Errorf("%d nodes have got the message", len(got))
		}
	})
}
