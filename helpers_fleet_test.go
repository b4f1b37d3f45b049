package cluster_test

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// meshes runs real meshes whose sources all give the same answers. Node i is 10.0.0.i, and
// can also be reached at 10.1.0.i.
type meshes struct {
	*testing.T

	net     *testnet.Network
	hosts   []*testnet.Host
	sups    []*cluster.Supervisor
	sources []*source
	logs    []*testutil.Buffer
}

func withMeshes(t *testing.T, n int, test func(m *meshes)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := &meshes{T: t, net: testnet.NewNetwork(t)}
		for range n {
			m.add()
		}
		test(m)
	})
}

func (m *meshes) add() (*cluster.Supervisor, *source) {
	i, src, log := len(m.sups)+1, newSource(), &testutil.Buffer{}
	logger := slog.New(slog.NewTextHandler(log, nil))
	host := m.net.Boot(fmt.Sprint("10.0.0.", i), fmt.Sprint("10.1.0.", i))
	sup, err := cluster.Start([]cluster.Topology{{Name: "web", Strategy: src}},
		cluster.WithMesh(host.Config(mesh.Config{Logger: logger})), cluster.WithLogger(logger))
	testutil.Must(m, err)
	m.Cleanup(sup.Stop)
	m.hosts, m.sups, m.sources = append(m.hosts, host), append(m.sups, sup), append(m.sources, src)
	m.logs = append(m.logs, log)
	return sup, src
}

// list makes all sources list some hosts of a network, and waits for the effect.
func (m *meshes) list(network string, hosts ...int) {
	a := list()
	for _, i := range hosts {
		a.Nodes = append(a.Nodes, cluster.Node(fmt.Sprintf("%s.%d:4370", network, i)))
	}
	for _, src := range m.sources {
		src.report(a)
	}
	time.Sleep(removeGrace + maxBackoff)
}

func (m *meshes) wantLinks(when string, want ...int) {
	m.Helper()
	var got []int
	for _, sup := range m.sups {
		got = append(got, len(linked(sup)))
	}
	if !slices.Equal(got, want) {
		m.Errorf("%s: the nodes have %v links, want %v", when, got, want)
	}
}

const node1, node2, node3, node4 cluster.Node = "10.0.0.1:4370", "10.0.0.2:4370", "10.0.0.3:4370", "10.0.0.4:4370"

// tell gives an answer to the sources of some nodes, which count from 1.
func (m *meshes) tell(a cluster.Answer, nodes ...int) {
	for _, i := range nodes {
		m.sources[i-1].report(a)
	}
}
