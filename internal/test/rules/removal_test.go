package rules_test

import (
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/internal/test/memory"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// These tests check that a removed node that keeps running stays out of the whole cluster,
// including the nodes that never listed it. Node 3 is the one that is removed.

const node1, node2, node3, node4 cluster.Node = "10.0.0.1:4370", "10.0.0.2:4370", "10.0.0.3:4370", "10.0.0.4:4370"

// tell gives an answer to the sources of some nodes, which count from 1.
func (m *meshes) tell(a cluster.Answer, nodes ...int) {
	for _, i := range nodes {
		m.sources[i-1].report(a)
	}
}

// wantConverged checks that some nodes are complete, and have no member besides each other.
func (m *meshes) wantConverged(nodes ...int) {
	m.Helper()
	for _, i := range nodes {
		sup := m.sups[i-1]
		if st := sup.Status(); !st.Agreed || len(st.Members) != len(nodes) {
			m.Errorf("node %d has %d members, want %d; apart: %v", i, len(st.Members), len(nodes), st.Apart)
		}
	}
}

// removeThird makes the first two nodes remove the third, whose own source then lists a fourth.
func (m *meshes) removeThird(fourth mesh.Config) {
	m.list("10.0.0", 1, 2, 3)
	m.tell(list(node1, node2), 1, 2)
	time.Sleep(removeGrace + time.Second)

	m.add(fourth)
	m.tell(list(node1, node2, node3, node4), 3)
}

func TestRule02_ANodeThatStartsDuringTheGraceRemovesTheSamePeer(t *testing.T) {
	t.Parallel()
	for _, network := range []string{"10.0.0", "10.1.0"} {
		t.Run(network, func(t *testing.T) {
			withMeshes(t, 3, func(m *meshes) {
				m.list(network, 1, 2, 3)
				m.add(mesh.Config{})
				m.add(mesh.Config{})
				m.list(network, 1, 2, 4, 5)
				m.wantLinks("after the grace", 3, 3, 0, 3, 3)
				m.wantConverged(1, 2, 4, 5)

				m.list(network, 1, 2, 3, 4, 5)
				m.wantConverged(1, 2, 3, 4, 5)
			})
		})
	}
}

func TestRule02_ARemovedNodeCannotDialItsWayBack(t *testing.T) {
	withMeshes(t, 3, func(m *meshes) {
		m.removeThird(mesh.Config{})
		m.tell(list(node1, node2, node4), 4)
		time.Sleep(time.Second)
		m.wantLinks("it has dialled a new node", 2, 2, 0, 2)

		events := m.sups[3].Events(m.Context())
		<-events // the snapshot
		time.Sleep(time.Hour)
		if len(events) > 0 {
			m.Errorf("the new node reports %#v", <-events)
		}
		m.wantConverged(1, 2, 4)
	})
}

func TestRule02_ANodeThatListsOnlySeedsAdoptsAndUndoesTheirRemovals(t *testing.T) {
	withMeshes(t, 4, func(m *meshes) {
		m.tell(list(node1, node2, node3), 1, 2)
		m.tell(list(node1), 3, 4)
		time.Sleep(time.Minute)

		m.tell(gone(node3), 1)
		time.Sleep(time.Second)
		m.wantLinks("one seed has removed it", 2, 3, 1, 2)
		if got := m.sups[3].Explain(node3); !strings.Contains(got, string(node1)+" has removed "+string(node3)) {
			m.Errorf("Explain returns:\n%s", got)
		}

		m.tell(list(node1, node2, node3), 1)
		time.Sleep(time.Second)
		m.wantConverged(1, 2, 3, 4)
	})
}

func TestRule02_ARemovalDuringAPartitionIsAdoptedToo(t *testing.T) {
	withMeshes(t, 3, func(m *meshes) {
		m.list("10.0.0", 1, 2, 3)
		m.net.Cut("10.0.0.3", "10.0.0.1")
		m.net.Cut("10.0.0.3", "10.0.0.2")
		time.Sleep(time.Minute)

		m.tell(gone(node3), 1, 2)
		m.add(mesh.Config{})
		m.tell(list(node1, node2), 4)
		m.tell(list(node4), 3)
		time.Sleep(time.Second)
		m.wantConverged(1, 2, 4)
	})
}

func TestRule02_OneUnsharedNameOfTheRemoverIsEnough(t *testing.T) {
	withMeshes(t, 3, func(m *meshes) {
		m.net.SetName("all", "10.0.0.1", "10.0.0.2")
		m.net.SetName("first", "10.0.0.1")
		m.removeThird(mesh.Config{})
		m.tell(list("all:4370", "first:4370"), 4)
		time.Sleep(time.Minute)
		m.wantLinks("one name is shared", 2, 2, 0, 2)
	})
}

func TestRule02_AnAdoptedRemovalLastsWhileAListedPeerAnnouncesIt(t *testing.T) {
	t.Parallel()
	for name, end := range map[string]func(*meshes){
		"the remover stops": func(m *meshes) { m.sups[0].Stop() },
		"the remover lists it again, but can't reach it": func(m *meshes) {
			m.net.Cut("10.0.0.1", "10.0.0.3")
			m.tell(list(node2, node3), 1)
		},
		"the remover removes this node, too": func(m *meshes) { m.tell(gone(node2), 1) },
	} {
		t.Run(name, func(t *testing.T) {
			withMeshes(t, 3, func(m *meshes) {
				m.tell(list(node2, node3), 1)
				m.tell(list(node1), 2, 3)
				time.Sleep(time.Minute)
				m.tell(gone(node3), 1)

				for _, a := range []cluster.Answer{list(), failure(), list(node1)} {
					m.tell(a, 2)
					time.Sleep(5 * time.Second)
					m.wantLinks("the remover is listed or within its grace", 1, 1, 0)
				}

				end(m)
				time.Sleep(time.Second)
				if linked := m.sups[1].Nodes(); !slices.Contains(linked, node3) {
					m.Errorf("the second node is linked only with %v", linked)
				}
			})
		})
	}
}

func TestRule03_APeerCannotRemoveANodeByItself(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		answers []cluster.Answer // of the fourth node's source
		config  mesh.Config
	}{
		"this node lists it":               {answers: []cluster.Answer{list(node1, node3)}},
		"this node keeps it":               {answers: []cluster.Answer{{Nodes: nodes(node1), Keep: nodes(node3), Complete: true}}},
		"the answers are partial":          {answers: []cluster.Answer{hint(node1, node2)}},
		"the source fails":                 {answers: []cluster.Answer{list(node1), failure()}},
		"the remover isn't listed":         {answers: []cluster.Answer{list(node4)}},
		"the remover is behind a balancer": {answers: []cluster.Answer{list("10.2.0.1:4370")}},
		"peers exchange nothing":           {answers: []cluster.Answer{list(node1)}, config: mesh.Config{NoPeerExchange: true}},
	} {
		t.Run(name, func(t *testing.T) {
			withMeshes(t, 3, func(m *meshes) {
				m.net.Balance("10.2.0.1", "10.0.0.1", "10.0.0.2")
				fourth, _ := m.add(tt.config)
				m.tell(list(node1, node2, node3, node4), 1, 2, 3)
				for _, a := range tt.answers {
					m.tell(a, 4)
				}
				time.Sleep(time.Minute)

				m.tell(gone(node3), 1, 2)
				time.Sleep(time.Minute)
				if !slices.Contains(fourth.Nodes(), node3) {
					m.Errorf("the fourth node is linked only with %v", fourth.Nodes())
				}
			})
		})
	}
}

func TestRule01_ANewStrategyMustAnswerBeforeARemovalIsAdopted(t *testing.T) {
	withMeshes(t, 4, func(m *meshes) {
		m.tell(list(node1, node2, node3), 1, 2, 3)
		m.tell(list(node1), 4)
		time.Sleep(time.Minute)

		m.sources[3] = newSource()
		must(m, m.sups[3].Apply([]cluster.Topology{{Name: "web", Strategy: m.sources[3]}}))
		m.tell(gone(node3), 1, 2)
		time.Sleep(time.Second)
		m.wantLinks("it may list the node", 2, 2, 1, 3)

		m.tell(list(node1), 4)
		m.wantLinks("it doesn't", 2, 2, 0, 2)
	})
}

// The other nodes list only the seed, so they would follow its removals.
func TestRule03_ASeedThatDropsItsPeersDoesNotSplitThem(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		apply []cluster.Topology // nil leaves the topology, whose source lists nobody
		links []int
	}{
		"its source drops all":  {nil, []int{0, 2, 2, 2}},
		"it leaves":             {[]cluster.Topology{}, []int{0, 2, 2, 2}},
		"it removes a topology": {[]cluster.Topology{{Name: "other", Strategy: hosts{node4}}}, []int{1, 2, 2, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			withMeshes(t, 4, func(m *meshes) {
				m.tell(list(node2, node3, node4), 1)
				m.tell(list(node1), 2, 3, 4)
				time.Sleep(time.Minute)

				began := time.Now()
				if tt.apply == nil {
					m.tell(list(), 1)
				} else {
					must(m, m.sups[0].Apply(tt.apply))
				}
				time.Sleep(2 * removeGrace)

				m.wantLinks("after the grace", tt.links...)
				for _, l := range m.sups[3].Status().Links {
					if l.Since.After(began) {
						m.Errorf("the link with %s was replaced", l.Node)
					}
				}
			})
		})
	}
}

func TestRule02_AnAdoptedRemovalEndsEvenWhileTheSourceFails(t *testing.T) {
	withMeshes(t, 3, func(m *meshes) {
		m.tell(list(node1, node3), 1)
		m.tell(list(node1), 2, 3)
		time.Sleep(time.Minute)

		m.tell(gone(node3), 1)
		time.Sleep(time.Second)
		m.wantLinks("the seed has removed it", 1, 1, 0)

		m.tell(failure(), 2)
		m.tell(list(node1, node3), 1)
		time.Sleep(time.Second)
		m.wantLinks("the seed lists it again", 2, 2, 2)
	})
}

// A removalRecorder is a transport that records which removals its peers are to be told of.
type removalRecorder struct {
	*memory.Transport

	mu      sync.Mutex
	removed []transport.Link
}

func (r *removalRecorder) RemovedBy() map[string][]string { return nil }

func (r *removalRecorder) SetRemoved(removed []transport.Link) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.removed = removed
}

// wantShared checks which removals are shared once all goroutines are idle.
func (w *world) wantShared(when string, r *removalRecorder, want ...cluster.Node) {
	w.Helper()
	synctest.Wait()
	r.mu.Lock()
	defer r.mu.Unlock()
	var got []cluster.Node
	for _, l := range r.removed {
		got = append(got, l.Node)
	}
	if !slices.Equal(got, want) {
		w.Errorf("%s: shares the removals of %v, want %v", when, got, want)
	}
}

func TestRule02_OnlyTheRemovalsOfRunningNodesAreShared(t *testing.T) {
	inWorld(t, nodes("dead:1", "running:1"), func(w *world) {
		r := &removalRecorder{Transport: w.me}
		src := w.startOne(cluster.WithTransport(r))
		src.report(list("dead:1", "running:1"))
		w.net.Transport("dead:1").Crash()

		src.report(list())
		time.Sleep(removeGrace + time.Second)
		w.wantShared("both were dropped", r, "running:1")
	})
}

func TestRule08_StoppingWithdrawsTheRemovals(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		r := &removalRecorder{Transport: w.me}
		w.startOne(cluster.WithTransport(r)).report(list("a:1"), gone("a:1"))
		w.wantShared("it was dropped", r, "a:1")

		w.sup.Stop()
		must(w, w.sup.Wait())
		w.wantShared("the transport outlives the supervisor", r)
	})
}

// The name might be that of the removed node, and no peer may remove a node that is listed here.
func TestRule03_ANameThatWasNeverResolvedDelaysAnAdoptedRemoval(t *testing.T) {
	withMeshes(t, 3, func(m *meshes) {
		m.tell(list(node1, node3), 1)
		m.tell(list(node1, "retired:4370"), 2)
		m.tell(list(node1), 3)
		time.Sleep(time.Minute)

		m.tell(gone(node3), 1)
		time.Sleep(removeGrace - time.Second)
		m.wantLinks("during the grace", 1, 2, 1)
		want := string(node1) + " has removed " + string(node3) + " and no topology here lists it, but it stays linked"
		if got := m.sups[1].Explain(node3); !strings.Contains(got, want) {
			m.Errorf("Explain returns:\n%s\nwant %q", got, want)
		}

		time.Sleep(2 * time.Second)
		m.wantLinks("after the grace", 1, 1, 0)
	})
}

func TestRule02_ARemovalThatReplacesAnotherIsShared(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		r := &removalRecorder{Transport: w.me}
		src := w.startOne(cluster.WithTransport(r))
		src.report(list("a:1", "b:1"), gone("a:1"))
		w.wantShared("one was dropped", r, "a:1")

		// A kept node isn't dialled, so both changes happen in the same step.
		src.report(cluster.Answer{Keep: nodes("a:1"), Gone: nodes("b:1")})
		w.wantShared("it is back, and the other was dropped", r, "b:1")
	})
}
