package sql_test

import (
	"context"
	"database/sql"
	"errors"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// A deployment runs a program on three nodes with a real database, and lets a fault strike one node at the worst
// moment. The crash of clustertest would let that node commit, so each node reaches the database through a cable, which
// the deployment cuts first.
type deployment struct {
	t      *testing.T
	fault  fault
	config *pgx.ConnConfig
	db     *sql.DB // the test's own connections

	// The fault strikes the node that calls worstMoment when countdown reaches zero. If worstQuery isn't empty, each
	// node also calls worstMoment before it sends that text to the database.
	countdown  atomic.Int64
	worstQuery string

	formed  chan struct{} // the programs may run
	victims chan *appNode
	struck  chan struct{} // the victim may go on
	victim  atomic.Pointer[appNode]

	cluster *clustertest.Cluster
	nodes   []*appNode
}

type fault string

const (
	rollout   fault = "rollout"
	crash     fault = "crash"
	partition fault = "partition" // all nodes still reach the database
	isolation fault = "isolation" // the victim loses the database too, without a reset
)

// An app sets a node up, and returns what the node runs until its context ends.
type app func(n *appNode) (run func(context.Context))

type appNode struct {
	*clustertest.Node

	db       *sql.DB
	cable    *cable
	stopping <-chan struct{}
	exited   chan struct{}
}

// newDeployment makes a database with the tables of docs/database.md.
func newDeployment(t *testing.T, postgres *server, f fault) *deployment {
	t.Helper()
	config := testutil.MustGet(pgx.ParseConfig(postgres.dsn))
	config.Database = t.Name()
	admin := postgres.open(t)
	execute(t, admin, "CREATE DATABASE "+pgx.Identifier{config.Database}.Sanitize())
	testutil.Must(t, admin.Close())

	d := &deployment{
		t: t, fault: f, config: config, db: stdlib.OpenDB(*config),
		formed: make(chan struct{}), victims: make(chan *appNode, 1), struck: make(chan struct{}),
	}
	t.Cleanup(func() { _ = d.db.Close() })
	d.countdown.Store(10)
	execute(t, d.db, testutil.FindAll(t, "docs/database.md", "(?s)```sql\n(.*?)```")...)
	return d
}

// worstMoment holds the victim until the fault has struck. It reports whether the node is still alive.
func (d *deployment) worstMoment(n *appNode) (alive bool) {
	if d.countdown.Add(-1) == 0 {
		d.victims <- n
		<-d.struck
	}
	return n.alive()
}

func (n *appNode) alive() bool { return n.cable.intact.Err() == nil }

// run runs an app through the fault, and stops all nodes. It fails unless the app recovers while the fault lasts.
func (d *deployment) run(a app, recovered func() bool) error {
	d.cluster = clustertest.Start(d.t, 3, clustertest.Options{
		Mesh:  mesh.Config{Heartbeat: time.Second, DownAfter: 3 * time.Second},
		Setup: func(ctx context.Context, n *clustertest.Node) { d.start(ctx, n, a) },
	})
	defer func() {
		for _, n := range d.nodes {
			d.stop(n)
		}
	}()
	close(d.formed)

	select {
	case victim := <-d.victims:
		d.victim.Store(victim)
		defer d.strike(victim)()
	case <-time.After(timeout):
		d.countdown.Store(0)
		close(d.struck)
		return errors.New("no node has reached the worst moment")
	}

	time.Sleep(8 * time.Second) // the nodes notice the fault, and act on it
	for deadline := time.Now().Add(timeout); !recovered(); time.Sleep(200 * time.Millisecond) {
		if time.Now().After(deadline) {
			return errors.New("the program hasn't recovered")
		}
	}
	return nil
}

func (d *deployment) start(ctx context.Context, node *clustertest.Node, a app) {
	n := &appNode{Node: node, stopping: ctx.Done(), exited: make(chan struct{})}
	n.cable = newCable(func(sent string) {
		if d.worstQuery != "" && strings.Contains(sent, d.worstQuery) {
			d.worstMoment(n)
		}
	})
	config := d.config.Copy()
	config.DialFunc = n.cable.dial(config.Host + "/.s.PGSQL.5432")
	n.db = stdlib.OpenDB(*config)
	d.nodes = append(d.nodes, n)

	run := a(n)
	go func() {
		defer close(n.exited)
		<-d.formed
		run(ctx)
	}()
}

// stop ends a node as a signal would, unless the node has ended already.
func (d *deployment) stop(n *appNode) {
	_ = d.cluster.Stop(n.Index) // the last node can't hand its values over
	<-n.exited
	n.cable.cut()
	_ = n.db.Close()
}

// strike lets the fault happen, and returns the function that repairs it.
func (d *deployment) strike(victim *appNode) (repair func()) {
	others := []int{(victim.Index + 1) % 3, (victim.Index + 2) % 3}
	switch d.fault {
	case rollout:
		go func() {
			<-victim.stopping
			time.Sleep(100 * time.Millisecond) // until the contexts that depend on the signal have ended
			close(d.struck)
		}()
		for _, old := range append([]int{victim.Index}, others...) {
			_ = d.cluster.Add().WaitReady(testutil.Within(d.t, timeout))
			d.stop(d.nodes[old])
		}
		return func() {}
	case crash:
		victim.cable.cut()
		close(d.struck)
		d.cluster.Crash(victim.Index)
		return func() {}
	case isolation:
		victim.cable.silent.Lock()
	case partition:
	}

	d.cluster.Partition([]int{victim.Index}, others)
	close(d.struck)
	return func() {
		if d.fault == isolation {
			victim.cable.silent.Unlock()
		}
		d.cluster.Heal()
		time.Sleep(3 * time.Second) // the victim finishes what it had begun
	}
}

// interrupts reports whether the fault keeps the victim from recording what it has done.
func (f fault) interrupts() bool { return f == crash || f == isolation }

func (d *deployment) number(query string) (n int) {
	d.t.Helper()
	testutil.Must(d.t, d.db.QueryRow(query).Scan(&n))
	return n
}

// A cable carries a node's connections to the database.
type cable struct {
	intact context.Context
	cut    func()       // closes all connections, as the kernel does for a killed process
	silent sync.RWMutex // while it is locked, neither data nor the end of a connection gets through
	tap    func(sent string)
}

func newCable(tap func(sent string)) *cable {
	c := &cable{tap: tap}
	c.intact, c.cut = context.WithCancel(context.Background())
	return c
}

func (c *cable) dial(socket string) func(context.Context, string, string) (net.Conn, error) {
	return func(context.Context, string, string) (net.Conn, error) {
		server, err := new(net.Dialer).DialContext(c.intact, "unix", socket)
		if err != nil {
			return nil, err
		}
		client, relay := net.Pipe()
		context.AfterFunc(c.intact, func() { _, _ = server.Close(), relay.Close() })
		go c.carry(relay, server, c.tap)
		go c.carry(server, relay, func(string) {})
		return client, nil
	}
}

func (c *cable) carry(from, to net.Conn, tap func(string)) {
	defer to.Close()
	for buffer := make([]byte, 16<<10); ; {
		n, err := from.Read(buffer)
		tap(string(buffer[:n]))
		c.silent.RLock()
		ended := err != nil || c.intact.Err() != nil
		c.silent.RUnlock()
		if ended {
			return
		}
		if _, err := to.Write(buffer[:n]); err != nil {
			return
		}
	}
}

// every calls f after each interval, until ctx ends.
func every(ctx context.Context, interval time.Duration, f func()) {
	for {
		select {
		case <-time.After(interval):
			f()
		case <-ctx.Done():
			return
		}
	}
}

// A tally counts events by name, on any goroutine.
type tally struct {
	mu     sync.Mutex
	counts map[string]int
	events int
}

func (t *tally) add(name string) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.counts == nil {
		t.counts = map[string]int{}
	}
	t.events++
	t.counts[name]++
	return t.counts[name]
}

func (t *tally) names() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return len(t.counts)
}

// repeats returns how many events have had the name of an earlier event.
func (t *tally) repeats() int {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.events - len(t.counts)
}
