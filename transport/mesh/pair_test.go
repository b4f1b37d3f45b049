package mesh

import (
	"context"
	"net/netip"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/test/long"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// Two nodes dial each other at the same moment, and send as soon as Connect returns. No message is
// lost or reordered, and neither node goes down.
func TestSimultaneousDials(t *testing.T) {
	long.Test(t)
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := newFakeNet()
		for round := range 300 {
			var got [2][]byte
			var ms [2]*control
			for i := range ms {
				ms[i] = net.listen(t, 2*round+i, nil)
				HandleAll(t, ms[i], map[string]Handler{
					"n": func(_ context.Context, m Message) { got[i] = append(got[i], m.Data[0]) },
				})
			}

			events := [2]<-chan Event{ms[0].Events(t.Context()), ms[1].Events(t.Context())}
			var both sync.WaitGroup
			for i, m := range ms {
				both.Go(func() {
					if err := m.Connect(t.Context(), ms[1-i].Self()); err != nil {
						t.Error(err)
					}

					for n := range byte(20) {
						if err := m.Send(t.Context(), ms[1-i].Self(), "n", []byte{n}); err != nil {
							t.Error(err)
						}
					}
				})
			}
			both.Wait()
			synctest.Wait()
			for i := range ms {
				if len(got[i]) != 20 || got[i][0] != 0 || got[i][19] != 19 {
					t.Errorf("round %d: node %d got %v, want 0 to 19", round, i, got[i])
				}

				for <-events[i]; len(events[i]) > 0; {
					if e, down := (<-events[i]).(PeerDown); down {
						t.Errorf("round %d: unexpected event: %+v", round, e)
					}
				}
			}
			_, _ = ms[0].Close(), ms[1].Close()
		}
	})
}

// pairWithAlias starts two nodes and gives b a second address. cut blocks only the path from a to
// that address.
func pairWithAlias(t *testing.T, aDecides bool) (net *fakeNet, a, b *control, alias string, cut func()) {
	t.Helper()
	net = newFakeNet()
	a, b = net.listen(t, 0, nil), net.listen(t, 1, nil)
	if a.id().Less(b.id()) != aDecides {
		a, b = b, a
	}
	alias = net.alias(b, 2)
	return net, a, b, alias, func() {
		net.Cut(a.address.Listen.Addr(), netip.MustParseAddrPort(alias).Addr())
	}
}

// Node a has lost the link, and b hasn't noticed. If a dials, they link again in about a second,
// whichever is the decider. If b dials, it keeps its silent link, because the silence may be a
// short outage.
func TestHalfOpenLink(t *testing.T) {
	for _, aDecides := range []bool{true, false} {
		for _, aDials := range []bool{true, false} {
			synctest.Test(t, func(t *testing.T) {
				net, a, b, alias, cut := pairWithAlias(t, aDecides)
				defer net.heal()
				must(t, dialAt(t.Context(), a, alias))
				time.Sleep(time.Second)
				cut()
				breakLinks(a) // the cut hides this from b
				synctest.Wait()
				from, to := a, b
				if !aDials {
					from, to = b, a
					b.mu.Lock()
					delete(b.peers.ByAddr, a.Self().Addr()) // as if b dialled an alias of a
					b.mu.Unlock()
				}

				began := time.Now()
				if err := dialAt(t.Context(), from, to.Self().Addr()); err != nil || a.linked(b.id()) != aDials || !b.linked(a.id()) {
					t.Errorf("aDecides=%t, aDials=%t: got %v, a linked: %t, b linked: %t; want nil, %t, true",
						aDecides, aDials, err, a.linked(b.id()), b.linked(a.id()), aDials)
				}
				if took := time.Since(began); took > 1100*time.Millisecond {
					t.Errorf("aDecides=%t, aDials=%t: the dial took %s, want at most 1.1s", aDecides, aDials, took)
				}
			})
		}
	}
}

// A stalled handshake doesn't keep the other side from linking.
func TestStalledHandshake(t *testing.T) {
	for _, aDecides := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			net, a, b, alias, cut := pairWithAlias(t, aDecides)
			defer net.heal()
			a.dialer.Connect = network{dial: a.dialer.Connect}.withWriteHook(func(frame []byte) {
				if wire.Type(frame[0]) == wire.TypeHello {
					cut()
				}
			}).dial
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			go func() { _ = dialAt(ctx, a, alias) }()
			synctest.Wait()
			began := time.Now()
			if err := b.Connect(t.Context(), a.Self()); err != nil || !a.linked(b.id()) {
				t.Errorf("aDecides=%t: got %v, linked: %t; want a link", aDecides, err, a.linked(b.id()))
			}
			if took := time.Since(began); took > slotTimeout+100*time.Millisecond {
				t.Errorf("aDecides=%t: Connect took %s, want about %s at most", aDecides, took, slotTimeout)
			}
		})
	}
}

// A node that advertises an unreachable address can still link by dialling.
func TestOnlyOneSideCanDial(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newFakeNet()
		hole := net.blackHoles(0, 1)[0]
		defer net.heal()
		a, b := net.listen(t, 0, nil), net.listen(t, 1, func(c *Config) { c.Advertise = hole.Addr() })
		dialled := make(chan error)
		go func() { dialled <- a.Connect(t.Context(), b.Self()) }()
		time.Sleep(time.Second)
		if err := b.Connect(t.Context(), a.Self()); err != nil {
			t.Error(err)
		}
		<-dialled
		if err := a.Connect(t.Context(), b.Self()); err != nil || peerCount(a) != 1 {
			t.Errorf("got %v and %d peers, want nil and 1", err, peerCount(a))
		}
	})
}

// A host loses power and returns at the same address after 4 s. It links in about a second,
// although its peer hasn't noticed the outage.
func TestRestartAfterAPowerCut(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newFakeNet()
		a, b := net.listen(t, 0, nil), net.listen(t, 1, nil)
		connect(t, a, b)
		synctest.Wait()
		net.powerOff(1)
		_ = b.Close()
		time.Sleep(4 * time.Second)
		if peerCount(a) != 1 {
			t.Fatal("setup: the peer noticed the power cut before the restart")
		}
		restarted := net.listen(t, 1, nil)
		began := time.Now()
		if err := restarted.Connect(t.Context(), a.Self()); err != nil || time.Since(began) > 1100*time.Millisecond {
			t.Errorf("Connect: got %v after %s, want nil within 1.1s", err, time.Since(began))
		}
		if links := a.Snapshot().Links; len(links) != 1 || links[0].Instance != restarted.id().String() {
			t.Errorf("got links %+v, want only the new instance", links)
		}
	})
}

func TestBanOutlastsARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		ms := n.listenAll(t, 2, nil)
		connect(t, ms[0], ms[1])
		must(t, ms[0].Ban(nodeAt(1)))
		ms[1].Close()
		if n.listen(t, 1, nil).Connect(t.Context(), nodeAt(0)) == nil {
			t.Error("Connect from the banned node succeeded, want an error")
		}
	})
}

// Banning a name also bans those of its addresses that are still being dialled.
func TestBanAName(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		ms := n.listenAll(t, 3, func(c *Config) { c.Lookup = staticResolver{"db.test": {hostIP(1), hostIP(2)}}.LookupNetIP })
		cutOff(n, ms[0], ms[2])
		go ms[0].Connect(t.Context(), "db.test:4370")
		time.Sleep(time.Second)
		must(t, ms[0].Ban("db.test:4370"))
		n.heal()
		time.Sleep(time.Second)
		if peerCount(ms[0]) != 0 {
			t.Errorf("got links %+v after Disconnect, want none", ms[0].Snapshot().Links)
		}
	})
}

// A restarted node keeps its host name, even if it dials first.
func TestNameSurvivesARestart(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newFakeNet()
		ms := n.listenAll(t, 2, func(c *Config) { c.Lookup = staticResolver{"db.test": {hostIP(1)}}.LookupNetIP })
		must(t, ms[0].Connect(t.Context(), "db.test:4370"))
		ms[1].Close()
		connect(t, n.listen(t, 1, nil), ms[0])
		time.Sleep(time.Second)
		if err := ms[0].Send(t.Context(), "db.test:4370", "s", nil); err != nil {
			t.Error(err)
		}

		ms[0].Disconnect(t.Context(), "db.test:4370")
		if peerCount(ms[0]) != 0 {
			t.Errorf("got links %+v after Disconnect, want none", ms[0].Snapshot().Links)
		}
	})
}
