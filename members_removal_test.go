package cluster_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/internal/test/inside"
	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// These tests check that a node leaves a mesh only when its own source has dropped it, and nobody lists
// it. Node 3 is the one that is removed.

// wantCluster checks that some nodes are ready, agree, and have no member besides each other.
func (m *meshes) wantCluster(when string, nodes ...int) {
	m.Helper()
	for _, i := range nodes {
		st := hidden.Get(m.sups[i-1]).Status()
		notReady := slices.ContainsFunc(st.Members, func(m transport.Member) bool { return m.State != transport.Ready })
		if !st.Agreed || len(st.Members) != len(nodes) || notReady {
			m.Errorf("%s: node %d has the members %+v, want the nodes %v", when, i, st.Members, nodes)
		}
	}
}

// wantRemoved checks that a node has left.
func (m *meshes) wantRemoved(when string, i int) {
	m.Helper()
	sup := m.sups[i-1]
	_, err := sup.Owner("key")
	if self := sup.Members().Self(); self.Reason != transport.Removed || len(linked(sup)) > 0 {
		m.Errorf("%s: node %d is %+v, and is linked with %v", when, i, self, linked(sup))
	}
	testutil.WantError(m, err, cluster.ErrNoOwner)
}

// wantOldLinks checks that no link is newer than a time.
func (m *meshes) wantOldLinks(since time.Time) {
	m.Helper()
	for i, sup := range m.sups {
		for _, l := range hidden.Get(sup).Status().LinkDetails {
			if l.Since.After(since) {
				m.Errorf("the link of node %d with %s was replaced", i+1, l.Node)
			}
		}
	}
}

func TestRule13_ARemovedNodeLeavesUntilItIsListedAgain(t *testing.T) {
	t.Parallel()
	for _, network := range []string{"10.0.0", "10.1.0"} { // by the nodes' own addresses, and by aliases
		t.Run(network, func(t *testing.T) {
			withMeshes(t, 3, func(m *meshes) {
				m.list(network, 1, 2, 3)
				began := time.Now()
				m.list(network, 1, 2)
				m.wantCluster("removed", 1, 2)
				m.wantRemoved("removed", 3)
				m.wantOldLinks(began)

				m.add()
				m.list(network, 1, 2, 4)
				m.tell(list(node1, node2, node3, node4), 1, 2, 4)
				time.Sleep(time.Hour)
				m.wantCluster("only the others list it", 1, 2, 4)
				m.wantRemoved("only the others list it", 3)

				m.tell(list(node1, cluster.Node(network+".3:4370")), 3)
				time.Sleep(time.Second)
				m.wantCluster("its own source lists it", 1, 2, 3, 4)
			})
		})
	}
}

// A node that has left links with nobody, so a shared name seems to lead only to itself. The node must
// come back, but not alone.
func TestRule13_ARemovedNodeFindsItselfBehindASharedName(t *testing.T) {
	for _, shared := range []cluster.Node{"web:4370", "10.2.0.1:4370"} {
		t.Run(string(shared), func(t *testing.T) {
			withMeshes(t, 3, func(m *meshes) {
				m.net.Delay(50 * time.Millisecond)
				m.list("10.0.0", 1, 2, 3)
				m.list("10.0.0", 1, 2)
				m.wantRemoved("removed", 3)

				m.net.SetName("web", "10.0.0.1", "10.0.0.2", "10.0.0.3")
				m.net.Balance("10.2.0.1", "10.0.0.1", "10.0.0.2", "10.0.0.3")
				m.tell(list(shared), 1, 2, 3)
				ctx, cancel := context.WithTimeout(m.Context(), time.Hour)
				defer cancel()
				testutil.Must(m, m.sups[2].WaitReady(ctx))
				if got := linked(m.sups[2]); len(got) != 2 {
					t.Errorf("node 3 became ready when it was linked with %v, want both others", got)
				}

				time.Sleep(time.Hour)
				m.wantCluster("the name leads to it, too", 1, 2, 3)
			})
		})
	}
}

// The others must go on dialling the balancer, although the removed node refuses them. Otherwise they
// wouldn't find each other behind it, and none would list another.
func TestRule13_ARemovedNodeBehindABalancerRemovesNoOther(t *testing.T) {
	for seed := range uint64(10) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			withMeshes(t, 3, func(m *meshes) {
				m.net.Delay(50 * time.Millisecond)
				m.list("10.0.0", 1, 2, 3)
				m.list("10.0.0", 1, 2)

				random, backends := rand.New(rand.NewPCG(seed, 0)), make([]string, 500)
				for i := range backends {
					backends[i] = fmt.Sprint("10.0.0.", 1+random.IntN(3))
				}
				m.net.Balance("10.2.0.1", backends...)
				m.tell(list("10.2.0.1:4370"), 1, 2, 3)

				for end := time.Now().Add(2 * removeGrace); time.Now().Before(end); time.Sleep(100 * time.Millisecond) {
					for _, sup := range m.sups[:2] {
						if self := sup.Members().Self(); self.State != transport.Ready {
							m.Fatalf("%s is not ready: %s", self.Node, self.Reason)
						}
					}
				}
			})
		})
	}
}

func TestRule13_ANodeThatIsListedAgainWhileItLeavesGetsNewLinksFirst(t *testing.T) {
	withMeshes(t, 3, func(m *meshes) {
		m.net.Delay(50 * time.Millisecond)
		m.list("10.0.0", 1, 2, 3)
		sup, echo := m.sups[2], func(context.Context, mesh.Message) ([]byte, error) { return nil, nil }
		testutil.Must(m, m.sups[0].Mesh().Respond("echo", echo))

		// A request in progress keeps the links from ending at once.
		testutil.Must(m, sup.Mesh().Respond("slow", func(context.Context, mesh.Message) ([]byte, error) {
			time.Sleep(4 * time.Second)
			return nil, nil
		}))
		m.tell(list(node1, node2), 1, 2, 3)
		time.Sleep(removeGrace)
		go func() { _, _ = m.sups[0].Mesh().Request(m.Context(), node3, "slow", nil) }()
		time.Sleep(2 * time.Second)
		m.tell(list(node1, node2, node3), 3)

		testutil.Must(m, sup.WaitReady(m.Context()))
		for range 50 {
			_, err := sup.Mesh().Request(m.Context(), node1, "echo", nil)
			testutil.Must(m, err)
		}
	})
}

func TestRule02_WhatRemovesNobody(t *testing.T) {
	t.Parallel()
	without := list(node1, node2)
	for name, change := range map[string]func(m *meshes){
		"only a peer drops it":          func(m *meshes) { m.tell(without, 1) },
		"only the peers drop it":        func(m *meshes) { m.tell(without, 1, 2) },
		"one peer still lists it":       func(m *meshes) { m.tell(without, 2, 3) },
		"all lists are emptied":         func(m *meshes) { m.tell(list(), 1, 2, 3) },
		"all lists name another set":    func(m *meshes) { m.tell(list("10.0.0.8:4370", "10.0.0.9:4370"), 1, 2, 3) },
		"each lists only the next":      func(m *meshes) { m.tell(list(node2), 1); m.tell(list(node3), 2); m.tell(list(node1), 3) },
		"the lists switch to aliases":   func(m *meshes) { m.list("10.1.0", 1, 2, 3) },
		"the answers are partial":       func(m *meshes) { m.tell(hint(node1, node2), 1, 2, 3) },
		"its source fails in the grace": func(m *meshes) { m.tell(without, 1, 2, 3); m.tell(failure(), 3) },
		"its source fails before the last peer drops it": func(m *meshes) {
			m.tell(without, 2, 3)
			time.Sleep(time.Minute)
			m.tell(failure(), 3)
			m.tell(without, 1)
		},
		"the answers hide the unready": func(m *meshes) {
			m.tell(cluster.Answer{Nodes: without.Nodes, Complete: true, HidesUnready: true}, 1, 2, 3)
		},
		"a peer keeps it": func(m *meshes) {
			m.tell(without, 2, 3)
			m.tell(cluster.Answer{Nodes: without.Nodes, Unready: nodes(node3), Complete: true}, 1)
		},
		"another topology of its own lists it": func(m *meshes) {
			testutil.Must(m, m.sups[2].SetTopology(cluster.Topology{Name: "other", Strategy: hosts{node3}}))
			m.tell(without, 1, 2, 3)
		},
		"all remove their topology": func(m *meshes) {
			for _, sup := range m.sups {
				testutil.Must(m, sup.RemoveTopology("web"))
			}
		},
		"it removes the topology that lists it": func(m *meshes) {
			testutil.Must(m, m.sups[2].SetTopology(cluster.Topology{Name: "other", Strategy: hosts{node1}}))
			testutil.Must(m, m.sups[2].RemoveTopology("web"))
			m.tell(without, 1, 2)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withMeshes(t, 3, func(m *meshes) {
				m.list("10.0.0", 1, 2, 3)
				began := time.Now()
				change(m)
				time.Sleep(5 * time.Minute)
				m.wantCluster("later", 1, 2, 3)
				m.wantOldLinks(began)
			})
		})
	}
}

func TestRule13_OnlyAReadyNodeWithAReadyPeerIsRemoved(t *testing.T) {
	t.Parallel()
	for name, heldBack := range map[string]int{"it is not ready": 2, "its peer is not ready": 1} {
		t.Run(name, func(t *testing.T) {
			withMeshes(t, 2, func(m *meshes) {
				m.list("10.0.0", 1, 2)
				m.sups[heldBack-1].SetReady(false)
				m.list("10.0.0", 1)
				m.wantLinks("dropped", 1, 1)

				m.sups[heldBack-1].SetReady(true)
				time.Sleep(removeGrace - time.Second)
				m.wantLinks("the list may still notice", 1, 1)
				time.Sleep(3 * time.Second)
				m.wantRemoved("both are ready", 2)
			})
		})
	}
}

// All health checks have failed, and the hosts return to the list one by one.
func TestRule13_AListThatFillsAgainRemovesNobody(t *testing.T) {
	withMeshes(t, 3, func(m *meshes) {
		m.list("10.0.0", 1, 2, 3)
		began, all := time.Now(), nodes(node1, node2, node3)
		m.list("10.0.0")
		for i := range all {
			m.tell(list(all[:i+1]...), 1, 2, 3)
			time.Sleep(5 * time.Second)
			m.wantCluster("while the list fills", 1, 2, 3)
		}
		m.wantOldLinks(began)
	})
}

func TestRule13_AFailurePausesTheGraceOfARecoveredNode(t *testing.T) {
	withMeshes(t, 2, func(m *meshes) {
		m.list("10.0.0", 1, 2)
		m.sups[1].SetReady(false)
		m.list("10.0.0", 1)
		m.sups[1].SetReady(true)
		time.Sleep(removeGrace / 2)

		m.tell(failure(), 2)
		time.Sleep(time.Minute)
		m.tell(list(node1), 2)
		time.Sleep(removeGrace/2 - time.Second)
		m.wantCluster("the failure doesn't count", 1, 2)
		time.Sleep(3 * time.Second)
		m.wantRemoved("the time before it does", 2)
	})
}

// A kept name isn't dialled, so no dial shows that it leads to this node.
func TestRule13_ANameThatComesBackInUnreadyCountsAsListed(t *testing.T) {
	withMeshes(t, 2, func(m *meshes) {
		m.list("10.1.0", 1, 2)
		m.list("10.1.0")
		m.tell(cluster.Answer{Nodes: nodes(node1), Unready: nodes("10.1.0.2:4370"), Complete: true}, 2)
		time.Sleep(time.Minute)
		m.wantCluster("it is kept", 1, 2)
	})
}

func TestRule13_ANewNameIsTriedBeforeThisNodeLeaves(t *testing.T) {
	withMeshes(t, 2, func(m *meshes) {
		m.net.Delay(50 * time.Millisecond)
		m.list("10.0.0", 1, 2)
		m.tell(list(node1), 1)
		time.Sleep(time.Minute)
		m.tell(list(node1), 2)
		time.Sleep(removeGrace - time.Millisecond)
		m.tell(list(node1, "10.1.0.2:4370"), 2)

		for range 100 {
			time.Sleep(100 * time.Millisecond)
			m.wantCluster("its alias is being dialled", 1, 2)
		}
	})
}

// A balancer leads to one node after the other, so its address stands for none of them.
func TestRule13_ABalancersOldAddressRemovesNobody(t *testing.T) {
	withMeshes(t, 2, func(m *meshes) {
		m.net.Balance("10.2.0.1", "10.0.0.1", "10.0.0.2")
		m.tell(list(node1), 1)
		m.tell(list("10.2.0.1:4370"), 2)
		time.Sleep(time.Minute)

		m.list("10.0.0", 1)
		m.wantCluster("the balancer was dropped", 1, 2)
	})
}

// A node can't tell such a balancer from its own public address. Seed 1171 of the simulation has found this limit.
func TestRule13_ABalancerThatLedANodeOnlyToItselfDropsIt(t *testing.T) {
	withMeshes(t, 2, func(m *meshes) {
		m.net.Balance("10.2.0.1", "10.0.0.2")
		m.list("10.2.0", 1)
		m.net.Balance("10.2.0.2", "10.0.0.1")
		m.list("10.2.0", 2)
		m.wantRemoved("the new balancer hasn't chosen it yet", 2)

		m.net.Balance("10.2.0.2", "10.0.0.2")
		time.Sleep(2 * maxBackoff)
		m.wantCluster("the new balancer has chosen it", 1, 2)
	})
}

func TestRule13_ARemovedNodeThatRestartsJoinsAgain(t *testing.T) {
	withMeshes(t, 3, func(m *meshes) {
		m.list("10.0.0", 1, 2, 3)
		m.list("10.0.0", 1, 2)
		testutil.Must(m, inside.Stop(m.sups[2]))

		m.sups, m.sources = m.sups[:2], m.sources[:2]
		m.add()
		m.list("10.0.0", 1, 2)
		m.wantCluster("its new source has never listed it", 1, 2, 3)
	})
}

func TestRule13_ARemovedNodeFinishesItsWork(t *testing.T) {
	withMeshes(t, 3, func(m *meshes) {
		m.net.Delay(5 * time.Millisecond)
		m.list("10.0.0", 1, 2, 3)
		ctx, cancel := context.WithCancel(m.Context())
		var wait sync.WaitGroup
		defer wait.Wait()
		defer cancel()

		// The singleton starts on node 3, and takes longer to return than Stop would wait.
		var copies, starts, returns atomic.Int32
		for _, sup := range slices.Backward(m.sups) {
			testutil.Must(m, sup.Mesh().Respond("slow", func(context.Context, mesh.Message) ([]byte, error) {
				time.Sleep(3 * time.Second)
				return nil, nil
			}))
			wait.Go(func() {
				defer returns.Add(1)
				_ = sup.RunSingleton(ctx, cluster.Singleton{Name: "job", Run: func(ctx context.Context) error {
					defer copies.Add(-1)
					if starts.Add(1); copies.Add(1) > 1 {
						m.Error("the singleton runs twice")
					}
					<-ctx.Done()
					time.Sleep(time.Minute)
					return nil
				}})
			})
			time.Sleep(time.Second)
		}

		m.tell(list(node1, node2), 1, 2, 3)
		for key := range 1000 {
			time.Sleep(100 * time.Millisecond)
			owner, _ := m.sups[0].Owner(fmt.Sprint(key))
			wait.Go(func() {
				if _, err := m.sups[0].Mesh().Request(m.Context(), owner.Node, "slow", nil); err != nil {
					m.Errorf("request %d: %v", key, err)
				}
			})
		}

		m.wantRemoved("at the end", 3)
		if copies.Load() != 1 || starts.Load() != 2 || returns.Load() != 0 {
			m.Errorf("%d copies run after %d starts, and RunSingleton has returned %d times", copies.Load(), starts.Load(), returns.Load())
		}
	})
}

func TestRule13_ARemovedNodeAnswersALongRequest(t *testing.T) {
	withMeshes(t, 3, func(m *meshes) {
		m.list("10.0.0", 1, 2, 3)
		testutil.Must(m, m.sups[2].Mesh().Respond("slow", func(context.Context, mesh.Message) ([]byte, error) {
			time.Sleep(2 * time.Minute)
			return nil, nil
		}))

		m.tell(list(node1, node2), 1, 2, 3)
		_, err := m.sups[0].Mesh().Request(m.Context(), node3, "slow", nil)
		testutil.Must(m, err)
		time.Sleep(time.Second)
		m.wantRemoved("after the request", 3)
	})
}

func TestRule11_ADroppedNodeThatStaysIsLoggedOnce(t *testing.T) {
	withMeshes(t, 2, func(m *meshes) {
		log, src := &testutil.Buffer{}, newSource()
		sup, err := cluster.Start([]cluster.Topology{{Name: "web", Strategy: src}},
			cluster.WithMesh(m.net.Boot("10.0.0.3").Config(mesh.Config{})), cluster.WithLogger(slog.New(slog.NewTextHandler(log, nil))))
		testutil.Must(m, err)
		m.Cleanup(sup.Stop)

		src.report(list(node1, node2, node3))
		m.list("10.0.0", 1, 2, 3)
		src.report(list(node1, node3))
		time.Sleep(time.Hour)

		dropped := hidden.Get(sup).Status().Dropped
		if strings.Count(log.String(), warning) != 1 || len(dropped) != 1 ||
			dropped[0].Node != node2 || !strings.Contains(log.String(), "DNS") {
			m.Errorf("the status has %+v, and the log:\n%s", dropped, log)
		}
	})
}

func TestRule11_AnEmptiedListIsLoggedOnceAndBlamesNoNode(t *testing.T) {
	withMeshes(t, 3, func(m *meshes) {
		for times := 1; times <= 2; times++ {
			m.list("10.0.0", 1, 2, 3)
			m.tell(list(), 1)
			time.Sleep(3 * time.Minute)

			log, dropped := m.logs[0].String(), hidden.Get(m.sups[0]).Status().Dropped
			if strings.Count(log, warning) != times || strings.Count(log, "empty") != times || len(dropped) > 0 {
				m.Fatalf("the status has %+v; want %d warnings of the empty list:\n%s", dropped, times, log)
			}
		}
	})
}

// A node that returns may dial in before the source lists it again.
func TestAnUnlistedNodeIsLoggedWithoutATopology(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.startOne().report(list("me:1"))
		w.link("a:1", "me:1")
		w.wantLogged("linked", map[string]int{"node=a:1": 1})
		w.net.Hang("a:1")
		w.net.Break("a:1", "me:1")
		time.Sleep(10 * time.Second)
		w.wantLogged("lost", map[string]int{"node=a:1": 3, "topology=": 0})
	})
}

// A removed node keeps dialling the listed names, in case one leads to itself, and refuses the others.
func TestRule11_OnlyTheRemovedNodeWarnsOfItsRemoval(t *testing.T) {
	withMeshes(t, 3, func(m *meshes) {
		m.list("10.0.0", 1, 2, 3)
		m.list("10.0.0", 1, 2)
		time.Sleep(15 * time.Minute) // a warning may be repeated after ten
		m.wantRemoved("removed", 3)

		for i, want := range []int{0, 0, 1} {
			if got := strings.Count(m.logs[i].String(), warning); got != want {
				m.Errorf("node %d has logged %d warnings, want %d:\n%s", i+1, got, want, m.logs[i])
			}
		}

		m.tell(list(node1, node2, node3), 1)
		time.Sleep(time.Minute)
		if log := m.logs[0].String(); !testutil.Has(log, warning+" … 10.0.0.3:4370 was removed") {
			m.Errorf("node 1 lists the removed node, but doesn't warn that it is refused:\n%s", log)
		}
	})
}
