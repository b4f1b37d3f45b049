package rules_test

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/libcluster-go/cluster/transport/mesh/meshtest"
)

// These tests check which peers a name stands for, and what happens when they are dropped
// or lost.

func (w *world) wantExplained(n cluster.Node, want string) {
	w.Helper()
	synctest.Wait()
	if got := w.sup.Explain(n); !strings.Contains(got, want) {
		w.Errorf("Explain(%s) returns\n%s\nwant %q", n, got, want)
	}
}

func TestRule02_ADroppedAliasRemovesOnlyItsSolePeer(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name    string
		before  []cluster.Node // where the alias leads before it leads to a:1
		crashed bool           // b:1 crashes before the alias is dropped
		stay    []cluster.Node
	}{
		{"one peer", nodes("a:1"), false, nil},
		{"one peer that was replaced", nodes("b:1"), true, nil},
		{"a balancer", nodes("a:1", "b:1"), false, nodes("a:1", "b:1")},
		{"a balancer with one peer left", nodes("a:1", "b:1"), true, nodes("a:1")},
		{"a balancer that has led to this node", nodes("me:1"), false, nodes("a:1")},
	} {
		runInWorld(t, tt.name, nodes("a:1", "b:1"), func(w *world) {
			w.net.Name("10.0.0.9:1", tt.before...)
			src := w.startOne()
			src.report(list("10.0.0.9:1"))
			w.net.Name("10.0.0.9:1", "a:1")
			time.Sleep(time.Minute)
			if tt.crashed {
				w.net.Transport("b:1").Crash()
			}
			src.report(list())
			time.Sleep(removeGrace)
			w.wantLinked("dropped", tt.stay...)
		})
	}
}

func TestRule02_AnAliasThatWasDroppedWhileItsPeerWasAway(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.net.Name("public:1", "a:1")
		src := w.startOne()
		src.report(list("public:1"))
		w.net.Cut("me:1", "a:1")
		time.Sleep(2 * hintTTL)
		src.report(gone("public:1"))
		w.net.Heal()
		w.link("a:1", "me:1")
		w.wantLinked("it has dialled")

		w.net.Name("other:1", "a:1")
		src.report(list("other:1"))
		time.Sleep(time.Minute)
		w.wantLinked("listed under another name", "a:1")
	})
}

func TestRule02_WhatAnUnresolvableNameProtects(t *testing.T) {
	t.Parallel()
	const a, b = "10.0.0.2:1", "10.0.0.3:1"
	runInWorld(t, "never resolved", nodes(a), func(w *world) {
		w.net.Name("retired:1")
		src := w.startOne()
		src.report(list("retired:1", a))
		time.Sleep(time.Minute)
		src.report(gone(a))
		time.Sleep(removeGrace - 1)
		w.wantExplained(a, "stays linked: retired:1 has never been resolved")
		time.Sleep(time.Nanosecond)
		w.wantLinked("after one grace period")
	})
	runInWorld(t, "once resolved", nodes(a, b), func(w *world) {
		w.net.Name("web:1", a)
		src := w.startOne()
		src.report(list("web:1", a, b))
		w.net.Name("web:1", "down:1")
		time.Sleep(time.Minute)
		w.net.Name("web:1")
		time.Sleep(time.Minute)
		src.report(gone(a, b))
		w.wantLinked("it never led to the other", a)
		time.Sleep(time.Hour)
		w.wantExplained(a, "web:1 once led to it")
		w.net.Name("web:1", "down:1")
		time.Sleep(maxBackoff)
		w.wantLinked("it leads elsewhere")
	})
	for hangs, delay := range map[cluster.Node]time.Duration{"slow:1": 5 * time.Second, "10.0.0.9:1": 0} {
		runInWorld(t, string(hangs), nodes(a), func(w *world) {
			w.net.Hang(hangs)
			src := w.startOne()
			src.report(list(hangs))
			time.Sleep(40 * time.Second)
			src.report(list(hangs, a), gone(a))
			if delay > 0 {
				time.Sleep(delay - 1)
				w.wantExplained(a, "is being dialled to find out")
				time.Sleep(time.Nanosecond)
			}
			w.wantLinked("a dial that hangs protects no longer")
		})
	}
}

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
		{"dropped", func(w *world, s *source) { crash(w, s); s.report(gone("a:1")) }, time.Second, nil},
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
				w.wantExplained("a:1", "its link was lost")
			} else {
				w.wantExplained("a:1", "is unknown")
			}

			w.join("a:1")
			time.Sleep(maxBackoff)
			w.wantLinked("back", tt.want...)
			if left := w.sup.Status().Reported; len(left) > 0 {
				w.Errorf("still remembered: %+v", left)
			}
		})
	}
}

func TestRule02_APeerThatIsKeptByAnAliasIsNotDialled(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.net.Name("pod:1", "a:1")
		w.startOne().report(list("pod:1"), cluster.Answer{Keep: nodes("pod:1")})
		w.net.Break("me:1", "a:1")
		time.Sleep(time.Minute)
		w.wantLinked("after a loss")
	})
}

func TestRule03_ABanLastsWhileThePeerIsReported(t *testing.T) {
	inWorld(t, nodes("a:1", "b:1"), func(w *world) {
		w.link("a:1", "b:1")
		src := w.startOne()
		src.report(list("a:1", "b:1"), gone("b:1"))
		time.Sleep(48 * time.Hour)
		for _, away := range []time.Duration{23 * time.Hour, 24 * time.Hour} {
			w.wantExplained("b:1", "kept out until it is listed again")
			w.net.Break("a:1", "b:1")
			time.Sleep(away)
			src.report(list("a:1"))
			w.link("a:1", "b:1")
		}
		w.wantLinked("out of sight for a day", "a:1", "b:1")
	})
}

// meshes runs real meshes whose sources all give the same answers. Node i is 10.0.0.i, and
// can also be reached at 10.1.0.i.
type meshes struct {
	*testing.T

	net     *meshtest.Network
	sups    []*cluster.Supervisor
	sources []*source
}

func withMeshes(t *testing.T, n int, test func(m *meshes)) {
	t.Helper()
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		m := &meshes{T: t, net: meshtest.NewNetwork(t)}
		for range n {
			m.add(mesh.Config{})
		}
		test(m)
	})
}

func (m *meshes) add(c mesh.Config) (*cluster.Supervisor, *source) {
	i, src := len(m.sups)+1, newSource()
	host := m.net.Boot(fmt.Sprint("10.0.0.", i), fmt.Sprint("10.1.0.", i))
	sup, err := cluster.Start(m.Context(), []cluster.Topology{{Name: "web", Strategy: src}}, cluster.WithMesh(host.Config(c)), quiet())
	must(m, err)
	m.Cleanup(func() { _ = sup.Wait() })
	m.sups, m.sources = append(m.sups, sup), append(m.sources, src)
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
		got = append(got, len(sup.Nodes()))
	}
	if !slices.Equal(got, want) {
		m.Errorf("%s: the nodes have %v links, want %v", when, got, want)
	}
}

func TestRule04_ARemovedNodeStaysOutUntilItIsListedAgain(t *testing.T) {
	t.Parallel()
	for _, network := range []string{"10.0.0", "10.1.0"} {
		t.Run(network, func(t *testing.T) {
			withMeshes(t, 3, func(m *meshes) {
				m.list(network, 1, 2, 3)
				m.list(network, 1, 2)
				m.add(mesh.Config{})
				m.list(network, 1, 2, 4)
				m.wantLinks("a new node has started", 2, 2, 0, 2)
				if alone := m.sups[2].Status().Topologies[0].Alone; !strings.Contains(alone, "no longer lists this node") {
					m.Errorf("the removed node says %q", alone)
				}

				m.list(network, 1, 2, 3, 4)
				m.wantLinks("listed again", 3, 3, 3, 3)
				m.list(network)
				m.wantLinks("all are removed", 0, 0, 0, 0)
				m.list("10.1.0", 1, 2, 3, 4)
				m.wantLinks("all are listed again", 3, 3, 3, 3)
			})
		})
	}
}

func TestRule04_OnlyARemovedNodeStopsDialling(t *testing.T) {
	t.Parallel()
	for _, tt := range []struct {
		name          string
		answers       [][]cluster.Node // after me:1 and a:1, which refuses this node if it is up
		down, removed bool
	}{
		{"removed", [][]cluster.Node{{"a:1"}}, false, true},
		{"no peer refuses it", [][]cluster.Node{{"a:1"}}, true, false},
		{"listed again", [][]cluster.Node{{"a:1"}, {"me:1", "a:1"}}, false, false},
		{"linked with another", [][]cluster.Node{{"a:1", "b:1"}}, false, false},
		{"all were removed", [][]cluster.Node{{}, {"a:1"}}, false, false},
		{"all were renamed", [][]cluster.Node{{"x@a:1"}}, false, false},
	} {
		runInWorld(t, tt.name, nodes("a:1", "b:1", "new:1"), func(w *world) {
			src := w.startOne()
			src.report(list("me:1", "a:1"))
			time.Sleep(time.Minute)
			must(w, w.net.Transport("a:1").Disconnect(w.Context(), "me:1"))
			if tt.down {
				w.net.Transport("a:1").Crash()
				time.Sleep(time.Minute)
			}
			for _, a := range tt.answers {
				src.report(list(a...))
				time.Sleep(time.Minute)
			}

			src.report(hint("new:1"))
			if slices.Contains(w.sup.Nodes(), "new:1") == tt.removed {
				w.Errorf("linked with %v", w.sup.Nodes())
			}
		})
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

// Both nodes dial at once, so the link may come up before a node knows where the alias leads.
func TestRule06_ANodeThatIsListedAgainByAnotherAddressIsNotRemovedAgain(t *testing.T) {
	t.Run("during the first dial", func(t *testing.T) { listAgainByAnotherAddress(t, time.Second) })
	t.Run("after a dial has timed out", func(t *testing.T) { listAgainByAnotherAddress(t, 6*time.Second) })
}

func listAgainByAnotherAddress(t *testing.T, pause time.Duration) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		n := meshtest.NewNetwork(t)
		m, peer := n.Boot("10.0.0.1").Listen(mesh.Config{}), n.Boot("10.0.0.2", "192.0.2.2").Listen(mesh.Config{})
		answers := make(chan cluster.Answer)
		sup, err := cluster.Start(t.Context(), []cluster.Topology{{Name: "t", Strategy: answersFrom(answers)}},
			cluster.WithTransport(m), cluster.WithLogger(slog.New(slog.DiscardHandler)))
		if err != nil {
			t.Fatal(err)
		}
		t.Cleanup(func() { _ = sup.Wait() })

		n.Cut("10.0.0.1", "192.0.2.2") // delays the dial of the alias
		for _, a := range []cluster.Answer{list("10.0.0.2:4370"), gone("10.0.0.2:4370"), list("192.0.2.2:4370")} {
			answers <- a
			time.Sleep(pause)
		}
		if err := m.Connect(t.Context(), peer.Self()); err != nil {
			t.Fatal(err)
		}

		time.Sleep(time.Second)
		n.Heal()
		time.Sleep(10 * time.Second)
		if links := m.Links(); len(links) != 1 || time.Since(links[0].Since) < 11*time.Second {
			t.Errorf("the links are %+v; want the one that came up 11 s ago", links)
		}
	})
}

// answersFrom is a strategy that reports what it receives.
type answersFrom chan cluster.Answer

func (answers answersFrom) Run(ctx context.Context, d cluster.Discovery) error {
	for {
		select {
		case a := <-answers:
			d.Report(a)
		case <-ctx.Done():
			return nil
		}
	}
}

func TestRule02_ThisNodesOwnHostNameDelaysNoRemoval(t *testing.T) {
	inWorld(t, nodes("a:1"), func(w *world) {
		w.startOne().report(list("me:1", "a:1"), gone("a:1"))
		w.wantLinked("gone")
	})
}

func TestRule11_ASilentHostIsLoggedAfterItsFirstDial(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		w.net.Hang("hangs:1")
		w.startOne().report(list("hangs:1"))
		for _, pause := range []time.Duration{5 * time.Second, time.Hour} {
			time.Sleep(pause)
			w.wantLogged(fmt.Sprint("after ", pause), map[string]int{"can't connect": 1})
		}
	})
}

func TestStatusHasAttemptsOnlyForFailingDials(t *testing.T) {
	inWorld(t, nil, func(w *world) {
		w.net.Hang("hangs:1")
		w.startOne().report(list("down:1", "hangs:1"), cluster.Answer{Keep: nodes("down:1")})
		for _, n := range w.sup.Status().Topologies[0].Nodes {
			if n.Attempts > 0 || !n.NextAttempt.IsZero() {
				w.Errorf("got %+v", n)
			}
		}
	})
}
