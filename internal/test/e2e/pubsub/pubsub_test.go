//go:build linux

package pubsub_test

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"os"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/inside"
	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"

	"github.com/libcluster-go/cluster/internal/test/e2e/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/process"
)

const (
	// A burst is larger than the backlog and the largest window together, but it fits into a subscriber's queue.
	burst       = 4500
	messageSize = 12 << 10
)

func TestMain(m *testing.M) {
	process.Main(run)
	testutil.ClearEnv()
	os.Exit(m.Run())
}

// A report has the counts of one node. Only node 0 publishes, and it numbers its messages from 1.
type report struct {
	Linked    int
	Published uint64
	Received  uint64
	Last      uint64        // the number of the latest message
	InGap     bool          // a gap was reported after it
	Wrong     int           // messages that were out of order, or followed a loss without a gap
	Longest   time.Duration // how long the slowest call of Publish took
}

// run is a node's process. It publishes a burst at SIGUSR1. SIGUSR2 makes its subscriber hang, or
// continue. After SIGHUP, it publishes 200 kB each second.
func run(ctx context.Context, ips []string) error {
	signals := make(chan os.Signal, 1)
	signal.Notify(signals, syscall.SIGUSR1, syscall.SIGUSR2, syscall.SIGHUP)

	sup, err := cluster.Start([]cluster.Topology{{Name: "all", Strategy: static.Strategy{Hosts: ips}}})
	if err != nil {
		return err
	}
	if err := sup.WaitReady(ctx); err != nil { // which spares the gap of joining
		return err
	}
	ps := sup.Mesh()
	c := &counter{publisher: ips[0], self: ps.Self()}
	if _, err := ps.Subscribe("numbers", mesh.Subscriber{Message: c.message, Gap: c.gap}); err != nil {
		return err
	}

	var published uint64
	var longest time.Duration
	publish := func(count, size int) {
		data := make([]byte, size)
		for ; count > 0 && err == nil; count-- {
			published++
			binary.BigEndian.PutUint64(data, published)
			began := time.Now()
			err = ps.Publish(ctx, "numbers", data)
			longest = max(longest, time.Since(began))
		}
	}

	for steady := 0; err == nil; {
		select {
		case <-ctx.Done():
			return inside.Stop(sup)
		case <-time.After(100 * time.Millisecond):
			publish(steady, 1000)
			c.print(len(sup.Status().Links), published, longest)
		case s := <-signals:
			switch s {
			case syscall.SIGUSR1:
				publish(burst, messageSize)
			case syscall.SIGUSR2:
				c.stuck.Store(!c.stuck.Load())
			default:
				steady = 20
			}
		}
	}
	return err
}

type counter struct {
	publisher string
	self      cluster.Node // the source of the gap for a subscriber that has lost its queue
	stuck     atomic.Bool

	mu sync.Mutex
	report
}

func (c *counter) message(_ context.Context, m mesh.Message) {
	number := binary.BigEndian.Uint64(m.Data)
	for pause := number%20 == 0; pause || c.stuck.Load(); pause = false {
		time.Sleep(2 * time.Millisecond) // slower than the publisher
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	silentLoss := number > c.Last+1 && !c.InGap
	if silentLoss || number <= c.Last {
		c.Wrong++
	}
	c.Received++
	c.Last, c.InGap = number, false
}

func (c *counter) gap(_ context.Context, from cluster.Node) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if from.Host() == c.publisher || from == c.self {
		c.InGap = true
	}
}

func (c *counter) print(linked int, published uint64, longest time.Duration) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.Linked, c.Published, c.Longest = linked, published, longest
	_ = json.NewEncoder(os.Stdout).Encode(c.report)
}

// start returns n linked nodes.
func start(t *testing.T, n int) (*hosts.Net, []*process.Process[report]) {
	t.Helper()
	net := hosts.New(t, n)
	var ips []string
	for _, h := range net.Hosts {
		ips = append(ips, h.IPv4.String())
	}
	var nodes []*process.Process[report]
	for i, h := range net.Hosts {
		nodes = append(nodes, process.Start[report](t, h, ips[i], ips, "CLUSTER_SECRET=the secret of these tests"))
	}
	await(nodes, "all links", func(r report) bool { return r.Linked == n-1 })
	return net, nodes
}

func await(nodes []*process.Process[report], what string, met func(report) bool) {
	for _, n := range nodes {
		n.Await(time.Now().Add(time.Minute), what, func(r report) bool { return r.Wrong == 0 && met(r) })
	}
}

func TestOutageLosesNothing(t *testing.T) {
	net, nodes := start(t, 2)
	nodes[0].Signal(syscall.SIGHUP)
	await(nodes, "the first messages", func(r report) bool { return r.Received > 100 })

	net.Outage(3 * time.Second)
	await(nodes, "every message", func(r report) bool { return r.Last > 1200 && r.Received == r.Last && !r.InGap })
}

func TestEveryMessageOrAGap(t *testing.T) {
	net, nodes := start(t, 5)

	nodes[0].Signal(syscall.SIGUSR1)
	await(nodes, "the whole burst", func(r report) bool { return r.Received == burst && !r.InGap })

	// A stuck subscriber, a frozen process and a dead host each cost only their own messages.
	bursts := uint64(1)
	publishBeside := func(healthy []*process.Process[report]) {
		t.Helper()
		bursts++
		nodes[0].Signal(syscall.SIGUSR1)
		await(healthy, "every message", func(r report) bool { return r.Received == bursts*burst && !r.InGap })
		await(nodes[:1], "the end of the burst", func(r report) bool { return r.Published == bursts*burst })
	}

	// The sick node goes on with what was published after the drop. A loss without a gap would count as Wrong.
	var lost uint64
	awaitLoss := func() {
		t.Helper()
		before := lost
		await(nodes[4:], "a gap, and then the last message", func(r report) bool {
			lost = r.Last - r.Received
			return r.Last == bursts*burst && lost > before
		})
	}
	nodes[4].Signal(syscall.SIGUSR2)
	publishBeside(nodes[:4])
	publishBeside(nodes[:4])
	nodes[4].Signal(syscall.SIGUSR2)
	awaitLoss()

	publishBeside(nodes[:4])
	await(nodes[4:], "the whole burst", func(r report) bool { return r.Received+lost == bursts*burst && !r.InGap })

	nodes[4].Signal(syscall.SIGSTOP)
	publishBeside(nodes[:4])
	nodes[4].Signal(syscall.SIGCONT)
	awaitLoss()

	net.Isolate(net.Hosts[3])
	publishBeside(nodes[:3])
	await(nodes[3:4], "a gap", func(r report) bool { return r.InGap })

	var longest time.Duration
	await(nodes[:1], "a report", func(r report) bool { longest = r.Longest; return true })
	t.Logf("the longest Publish took %s", longest)
	if longest > 600*time.Millisecond {
		t.Error("want at most 600 ms")
	}

	// The publisher dies in the middle of a burst.
	nodes[0].Signal(syscall.SIGUSR1)
	await(nodes[1:2], "a part of the burst", func(r report) bool { return r.Last > bursts*burst })
	nodes[0].Kill()
	await(nodes[1:3], "a gap", func(r report) bool { return r.InGap })
}
