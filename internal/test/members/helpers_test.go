// Package members_test checks members, owners and singletons through the public API.
package members_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/internal/test/memory"
	"github.com/libcluster-go/cluster/transport/mesh/meshtest"
)

// noticed is long enough for all nodes to notice a cut.
const noticed = 12 * time.Second

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// start runs a supervisor until the test ends.
func start(t *testing.T, topology cluster.Topology, more ...cluster.Topology) *cluster.Supervisor {
	t.Helper()
	topology.Name = "test"
	quiet := cluster.WithLogger(slog.New(slog.DiscardHandler))
	sup, err := cluster.Start(t.Context(), append([]cluster.Topology{topology}, more...), quiet)
	must(t, err)
	t.Cleanup(func() { _ = sup.Wait() })
	return sup
}

func join(t *testing.T, network *memory.Network, node cluster.Node) *memory.Transport {
	t.Helper()
	tr, err := network.Join(node)
	must(t, err)
	return tr
}

func listing(tr cluster.Transport, hosts ...string) cluster.Topology {
	return cluster.Topology{Strategy: static.Strategy{Hosts: hosts}, Transport: tr}
}

// states returns the members' states, such as "ready (stopping)". Those that aren't linked are
// in parentheses.
func states(members cluster.Members) string {
	var words []string
	for _, m := range members.All() {
		word := string(m.State)
		if !m.Linked {
			word = "(" + word + ")"
		}
		words = append(words, word)
	}
	return strings.Join(words, " ")
}

func wantStates(t *testing.T, members cluster.Members, want string) {
	t.Helper()
	if got := states(members); got != want {
		t.Errorf("%s sees %q, want %q", members.Self().Node, got, want)
	}
}

func wantSameOwners(t *testing.T, all ...cluster.Members) {
	t.Helper()
	for key := range 100 {
		want, err := all[0].Owner(fmt.Sprint(key))
		must(t, err)
		for _, members := range all {
			if got, _ := members.Owner(fmt.Sprint(key)); got.Node != want.Node {
				t.Fatalf("%s gives key %d to %s, want %s", members.Self().Node, key, got.Node, want.Node)
			}
		}
	}
}

// A job is a singleton that records where it runs.
type job struct {
	t          *testing.T
	minMembers int
	cleanup    time.Duration // how long it takes to return

	mu           sync.Mutex
	running      []int
	starts       int
	overlapped   bool
	ended        time.Time
	longestPause time.Duration
}

func (j *job) setup(ctx context.Context, n *meshtest.Node) { j.runOn(ctx, n.Supervisor, n.Index) }

func (j *job) runOn(ctx context.Context, sup *cluster.Supervisor, index int) {
	var call sync.WaitGroup
	j.t.Cleanup(call.Wait)
	call.Go(func() {
		if err := sup.RunSingleton(ctx, "job", j.minMembers, func(ctx context.Context) { j.run(ctx, index) }); err != nil {
			j.t.Error(err)
		}
	})
}

func (j *job) run(ctx context.Context, index int) {
	j.mu.Lock()
	if len(j.running) > 0 {
		j.overlapped = true
	} else if j.starts > 0 {
		j.longestPause = max(j.longestPause, time.Since(j.ended))
	}
	j.running = append(j.running, index)
	j.starts++
	j.mu.Unlock()

	<-ctx.Done()
	time.Sleep(j.cleanup)

	j.mu.Lock()
	defer j.mu.Unlock()
	j.running = slices.DeleteFunc(j.running, func(i int) bool { return i == index })
	j.ended = time.Now()
}

func (j *job) wantOn(nodes ...int) {
	j.t.Helper()
	j.mu.Lock()
	defer j.mu.Unlock()
	if !slices.Equal(j.running, nodes) {
		j.t.Fatalf("the job runs on %v, want %v", j.running, nodes)
	}
}

// wantSmooth checks that the job has never run twice at once, and never paused for as long as
// the limit.
func (j *job) wantSmooth(pause time.Duration) {
	j.t.Helper()
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.overlapped || j.longestPause >= pause {
		j.t.Errorf("in %d starts: overlapped %v, longest pause %s", j.starts, j.overlapped, j.longestPause)
	}
}

// rank returns the nodes of a meshtest cluster in the order in which they own the job.
func rank(nodes int) (indexes []int) {
	members := numbered(nodes)
	owners, _ := members.Owners("job", nodes)
	for _, owner := range owners {
		indexes = append(indexes, slices.IndexFunc(members.All(), func(m cluster.Member) bool { return m.Node == owner.Node }))
	}
	return indexes
}

// numbered returns ready members with the addresses of meshtest.
func numbered(n int) cluster.Members {
	var all []cluster.Member
	for i := range n {
		all = append(all, cluster.Member{Node: cluster.Node(fmt.Sprintf("10.0.0.%d:4370", i+1)), State: cluster.Ready})
	}
	return cluster.NewMembers(all)
}
