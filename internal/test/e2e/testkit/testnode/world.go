//go:build linux

package testnode

import (
	"fmt"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/program"
)

// Secret is in the environment of each node.
const Secret = "LIBCLUSTER_SECRET=the secret of these tests"

// A Node is a running process.
type Node = program.Func[Report]

// Start starts a node on a host, and doesn't wait for it. env adds variables ("NAME=value").
func Start(t *testing.T, h *hosts.Host, cfg Config, env ...string) *Node {
	t.Helper()
	cmd := h.Self(append([]string{Secret}, env...)...)
	if cfg.Hostname != "" {
		script := "hostname " + cfg.Hostname + `; exec "$0"`
		cmd.Args = slices.Insert(cmd.Args, len(cmd.Args)-1, "unshare", "--uts", "sh", "-ec", script)
	}
	return program.StartFunc[Report](t, h.IPv4.String(), cmd, cfg)
}

// A World has at most one node on each of its hosts. A host outlives its node, as a pod's network outlives a container.
type World struct {
	*hosts.Net

	T        *testing.T
	Config   Config        // for the nodes that Start starts from now on
	Patience time.Duration // limits each wait. It's generous at first, so that a failing test can report the actual time.
	Nodes    []*Node       // the latest on each host

	started []*Node
}

// NewWorld makes n hosts, and lists all of them in its Config.
func NewWorld(t *testing.T, n int, cfg Config) *World {
	t.Helper()
	w := &World{Net: hosts.New(t, n), T: t, Config: cfg, Patience: time.Minute, Nodes: make([]*Node, n)}
	w.Config.Hosts = w.Addresses()
	return w
}

// Start starts nodes on some hosts.
func (w *World) Start(on ...int) {
	w.T.Helper()
	for _, i := range on {
		w.StartWith(i, w.Config)
	}
}

// StartAll starts a node on each host.
func (w *World) StartAll() {
	w.T.Helper()
	w.Start(w.All()...)
}

// StartWith starts a node that has its own config.
func (w *World) StartWith(i int, cfg Config, env ...string) {
	w.T.Helper()
	w.Nodes[i] = Start(w.T, w.Hosts[i], cfg, env...)
	w.started = append(w.started, w.Nodes[i])
}

// All returns the indexes of all hosts.
func (w *World) All() (all []int) {
	for i := range w.Hosts {
		all = append(all, i)
	}
	return all
}

// Freeze suspends a node's process.
func (w *World) Freeze(i int) { w.Nodes[i].Signal(syscall.SIGSTOP) }

// Thaw undoes Freeze.
func (w *World) Thaw(i int) { w.Nodes[i].Signal(syscall.SIGCONT) }

// Await waits until each of some nodes has met a condition, and returns the report of the last one.
func (w *World) Await(what string, met func(Report) bool, nodes ...int) (r Report) {
	w.T.Helper()
	for _, i := range nodes {
		r = w.Nodes[i].Await(time.Now().Add(w.Patience), what, met)
	}
	return r
}

// AwaitReady waits until each of some nodes is linked with so many ready members, itself included.
func (w *World) AwaitReady(members int, nodes ...int) {
	w.T.Helper()
	w.Await(fmt.Sprint(members, " ready members"), func(r Report) bool { return r.Ready == members }, nodes...)
}

// AwaitJob waits until one of some nodes runs the job, and returns that node.
func (w *World) AwaitJob(nodes ...int) int {
	w.T.Helper()
	var found int
	testutil.Await(w.T, w.Patience, fmt.Sprint("the job on one of the nodes ", nodes), func() bool {
		found = slices.IndexFunc(nodes, func(i int) bool { return w.Nodes[i].Report().RunsJob() })
		return found >= 0
	})
	return nodes[found]
}

// Runs returns the runs of all nodes that have ever started, oldest first.
func (w *World) Runs() (runs []Run) {
	for _, n := range w.started {
		runs = append(runs, n.Report().Runs...)
	}
	slices.SortFunc(runs, func(a, b Run) int { return a.Began.Compare(b.Began) })
	return runs
}

// WantNoOverlap checks that each run ended before the next run of its task began.
func (w *World) WantNoOverlap() {
	w.T.Helper()
	latest := map[int]Run{}
	for _, r := range w.Runs() {
		if before, ok := latest[r.Task]; ok && (before.Ended.IsZero() || before.Ended.After(r.Began)) {
			w.T.Errorf("two copies ran at once: %+v and %+v", before, r)
		}
		latest[r.Task] = r
	}
}
