package cluster_test

import (
	"fmt"
	"log/slog"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/internal/status"
	"github.com/libcluster-go/cluster/internal/test/testnet"
	"github.com/libcluster-go/cluster/internal/test/texts"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// These tests check which peers a name stands for, and what happens when they are dropped
// or lost.

func TestRule04_ALostPeerIsRemembered(t *testing.T) {
	t.Parallel()
	crash := func(w *world, _ *source) { w.net.Transport("a:1").Crash() }
	for _, tt := range []struct {
		name string
		lose func(*world, *source)
		away time.Duration
		want []cluster.Node
	}{
		{"lost", crash, hintTTL - maxBackoff - 1, nodes("a:1")},
		{"lost for too long", crash, hintTTL, nil},
		{"left", func(w *world, _ *source) { _ = w.net.Transport("a:1").Close() }, time.Second, nil},
		{"dropped", func(w *world, s *source) { crash(w, s); s.report(list("seed:1", "a:1")); s.drop("seed:1") }, time.Second, nil},
	} {
		runInWorld(t, tt.name, nodes("seed:1", "a:1"), func(w *world) {
			w.link("seed:1", "a:1")
			src := w.startOne()
			src.report(list("seed:1"))
			w.net.Transport("seed:1").Crash()
			time.Sleep(2 * hintTTL)
			tt.lose(w, src)
			time.Sleep(tt.away)
			if tt.want != nil {
				w.wantListing("a:1", status.Remembered)
			} else {
				w.wantListing("a:1", "")
			}

			w.join("a:1")
			time.Sleep(maxBackoff)
			w.wantLinked("back", tt.want...)
			if left := hidden.Get(w.sup).Status().Reported; len(left) > len(tt.want) || len(left) > 0 && left[0].Listing == status.Remembered {
				w.Errorf("still remembered: %+v", left)
			}
		})
	}
}

func TestRule02_ALostPeerThatAnAliasListsAsUnreadyIsNotDialled(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.net.Name("pod:1", "a:1")
		w.startOne().report(list("pod:1"), cluster.Answer{Unready: nodes("pod:1")})
		w.net.Break("me:1", "a:1")
		time.Sleep(time.Minute)
		w.wantLinked("after a loss")
	})
}

// meshes runs real meshes whose sources all give the same answers. Node i is 10.0.0.i, and
// can also be reached at 10.1.0.i.
type meshes struct {
	*testing.T

	net     *testnet.Network
	hosts   []*testnet.Host
	sups    []*cluster.Supervisor
	sources []*source
	logs    []*texts.Buffer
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
	i, src, log := len(m.sups)+1, newSource(), &texts.Buffer{}
	logger := slog.New(slog.NewTextHandler(log, nil))
	host := m.net.Boot(fmt.Sprint("10.0.0.", i), fmt.Sprint("10.1.0.", i))
	sup, err := cluster.Start(m.Context(), []cluster.Topology{{Name: "web", Strategy: src}},
		cluster.WithMesh(host.Config(mesh.Config{Logger: logger})), cluster.WithLogger(logger))
	must(m, err)
	m.Cleanup(func() { _ = sup.Wait() })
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

func TestRule02_TheAddressOfABalancerChanges(t *testing.T) {
	withMeshes(t, 4, func(m *meshes) {
		for i := 1; i <= 2; i++ {
			m.net.Balance(fmt.Sprint("10.2.0.", i), "10.0.0.1", "10.0.0.2", "10.0.0.3", "10.0.0.4")
		}
		m.list("10.2.0", 1)
		m.net.Balance("10.2.0.2", "10.0.0.1")
		m.list("10.2.0", 2)
		m.wantLinks("after the grace", 3, 3, 3, 3)
	})
}

// Only a failed dial of the peer's own address shows that a lost link was a crash.
func TestCrashIsNoticedIfAnAliasListsThePeerAsUnready(t *testing.T) {
	withMeshes(t, 3, func(m *meshes) {
		m.list("10.1.0", 1, 2, 3)
		for _, src := range m.sources {
			src.report(cluster.Answer{Nodes: nodes("10.1.0.1:4370", "10.1.0.2:4370"), Unready: nodes("10.1.0.3:4370"), Complete: true})
		}
		time.Sleep(time.Second)

		m.hosts[2].Crash()
		time.Sleep(500 * time.Millisecond)
		if members := m.sups[0].Members(); members.Len() != 2 {
			m.Errorf("the members are %v; want the two that still run", members.All())
		}
	})
}

// Nodes that dial at the same moments take turns at the balancer, so each may reach only itself.
func TestTwoNodesBehindARoundRobinBalancerMeetSoon(t *testing.T) {
	withMeshes(t, 2, func(m *meshes) {
		m.net.Delay(500 * time.Microsecond)
		m.net.Balance("10.2.0.1", "10.0.0.1", "10.0.0.2")
		for _, src := range m.sources {
			src.report(list("10.2.0.1:4370"))
			time.Sleep(100 * time.Microsecond)
		}
		time.Sleep(15 * time.Second)
		m.wantLinks("after 15 seconds", 1, 1)
	})
}
