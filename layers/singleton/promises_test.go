package singleton_test

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/layer"
	"github.com/libcluster-go/cluster/internal/testkit/inside"
	"github.com/libcluster-go/cluster/internal/testkit/simnet"
	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// A trio is three nodes with a job that needs two of them. The first node is the holder.
type trio struct {
	*job

	net    *testnet.Network
	random *rand.Rand
	ips    []string
	nodes  [3]*cluster.Supervisor
	log    testutil.Buffer
}

// withTrios runs a test several times, with the nodes' ticks and pings in different phases. The durations are the
// DownAfter of the holder and of its peers.
func withTrios(t *testing.T, holder, peers time.Duration, test func(*trio)) {
	t.Helper()
	for seed := range uint64(testutil.Scale(8, 100)) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := &trio{
					job: &job{t: t, minMembers: 2}, net: testnet.NewNetwork(t), random: rand.New(rand.NewPCG(seed, 0)),
					ips: []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"},
				}
				c.net.Delay(time.Millisecond)
				for i, downAfter := range []time.Duration{holder, peers, peers} {
					c.start(i, downAfter)
					c.nodes[i].SetReady(i == 0)
					c.sleepUpTo(time.Second)
				}

				time.Sleep(5 * time.Second)
				c.nodes[1].SetReady(true)
				c.nodes[2].SetReady(true)
				time.Sleep(time.Second)
				c.sleepUpTo(30 * time.Second)
				c.wantOn(0)
				test(c)
			})
		})
	}
}

func (c *trio) start(i int, downAfter time.Duration) {
	config := c.net.Boot(c.ips[i]).Config(mesh.Config{DownAfter: downAfter})
	topologies := []cluster.Topology{{Name: "trio", Strategy: static.Strategy{Hosts: c.ips}}}
	logger := slog.New(slog.NewTextHandler(&c.log, nil))
	c.nodes[i] = testutil.MustGet(cluster.Start(topologies, cluster.WithMesh(config), cluster.WithLogger(logger)))
	c.t.Cleanup(c.nodes[i].Stop)
	c.runOn(c.t.Context(), c.nodes[i], i)
}

func (c *trio) sleepUpTo(d time.Duration) { time.Sleep(time.Duration(c.random.Int64N(int64(d)))) }

// lose sets whether the packets from the holder (out) and to the holder (in) are lost, and then sleeps.
func (c *trio) lose(out, in bool, d time.Duration) {
	c.net.SetLosses(c.ips[:1], c.ips[1:], out, in)
	time.Sleep(d)
}

// sever resets a link, which both ends see. New dials fail with answer, or get no answer if that is nil.
func (c *trio) sever(a, b int, answer error) {
	c.net.Block(c.ips[a], c.ips[b], answer)
	c.net.Reset(c.ips[a], c.ips[b])
}

// stopDials keeps the holder from dialing, and also from being dialed if inbound is set.
func (c *trio) stopDials(inbound bool) {
	c.net.Host(c.ips[0]).SetFirewall(simnet.Firewall{Inbound: inbound, Outbound: true})
}

func (c *trio) wantTakeover() {
	c.t.Helper()
	c.wantOnOne()
	c.wantSmooth(time.Minute)
	if c.runsOn(0) {
		c.t.Error("the job still runs on the first node")
	}
}

func TestUnevenOutageRunsNoSingletonTwice(t *testing.T) {
	for name, outage := range map[string]func(*trio){
		"the holder can't send":    func(c *trio) { c.lose(true, false, 0) },
		"the holder can't receive": func(c *trio) { c.lose(false, true, 0) },
		"the holder receives again": func(c *trio) {
			c.lose(true, true, 5*time.Second)
			c.lose(true, false, 0)
		},
		"the holder sends again": func(c *trio) {
			c.lose(true, true, 5*time.Second)
			c.lose(false, true, 0)
		},
		"the cut lifts for a moment": func(c *trio) {
			c.lose(true, true, 6*time.Second)
			c.lose(false, false, time.Second/2)
			c.lose(true, true, 0)
		},
		"flapping": func(c *trio) { c.net.Flicker(c.random, c.ips[:1], c.ips[1:], 12*time.Second, time.Sleep) },
	} {
		t.Run(name, func(t *testing.T) {
			withTrios(t, 0, 0, func(c *trio) {
				outage(c)
				time.Sleep(25 * time.Second)
				c.wantTakeover()
			})
		})
	}
}

// In each of these orders of events, the peers' links suggest too early that the holder has stopped.
func TestPromiseOutlastsItsLink(t *testing.T) {
	const witness, successor = 1, 2
	for name, fault := range map[string]func(*trio){
		"the network fails during the handshakes after a reset": func(c *trio) {
			c.stopDials(false)
			c.net.Reset(c.ips[0], c.ips[witness])
			c.net.Reset(c.ips[0], c.ips[successor])
			time.Sleep(5500 * time.Microsecond) // between the hello and the welcome
			c.lose(true, true, 0)
		},
		"the partition moves from the successor to the holder": func(c *trio) {
			c.sever(successor, 0, nil)
			time.Sleep(time.Second)
			c.sever(successor, witness, nil)
			time.Sleep(8 * time.Second)
			c.sever(0, witness, nil)
			time.Sleep(10 * time.Millisecond)
			c.stopDials(true)
			c.net.Heal()
		},
		"a reset loses the holder's claim": func(c *trio) {
			c.nodes[successor].SetReady(false)
			c.nodes[0].SetReady(false)
			time.Sleep(time.Second)
			c.net.SetLosses(c.ips[:1], c.ips[successor:], true, false)
			c.nodes[0].SetReady(true)
			time.Sleep(2 * time.Second)
			c.sever(0, successor, nil)
			time.Sleep(100 * time.Millisecond)
			c.wantOn(0)
			c.sever(0, witness, nil)
			c.nodes[successor].SetReady(true)
		},
		"a proxy holds up the holder's answer to a sync": func(c *trio) {
			for _, i := range []int{witness, successor} {
				c.net.Host(c.ips[i]).SetMuted(true)
				go func() { _, _ = inside.Control(c.nodes[i]).Sync(c.t.Context()) }()
			}
			time.Sleep(7600 * time.Millisecond)
			for i, ip := range c.ips {
				c.net.Host(ip).SetMuted(i == 0)
			}
			time.Sleep(10 * time.Millisecond)
			c.net.Cut(c.ips[0], c.ips[witness])
			c.net.Cut(c.ips[0], c.ips[successor])
		},
		"only the peers see a reset": func(c *trio) {
			c.lose(false, true, 0)
			c.net.ResetEnd(c.ips[witness], c.ips[0])
			c.net.ResetEnd(c.ips[successor], c.ips[0])
		},
		"the holder loses its links while its function returns": func(c *trio) {
			c.cleanup = 4 * time.Second
			go c.nodes[0].Stop()
			time.Sleep(100 * time.Millisecond)
			c.sever(0, witness, syscall.ECONNREFUSED)
			c.sever(0, successor, syscall.ECONNREFUSED)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTrios(t, 0, 0, func(c *trio) {
				c.nodes[witness].SetReady(false)
				time.Sleep(time.Second)
				fault(c)
				time.Sleep(15 * time.Second)
				c.wantTakeover()
			})
		})
	}
}

// The last node has only ever promised the first singleton, so it is free to support another node for the second one.
func TestPromiseFromBeforeAClaimDoesNotCount(t *testing.T) {
	withTrios(t, 0, 0, func(c *trio) {
		second := &job{t: c.t, name: "second", minMembers: 2}
		for _, i := range []int{1, 2} {
			c.nodes[i].SetReady(false)
			second.runOn(c.t.Context(), c.nodes[i], i)
		}
		time.Sleep(time.Second)

		c.sever(0, 2, nil) // the holder keeps counting a suspect for 2 seconds
		second.runOn(c.t.Context(), c.nodes[0], 0)
		time.Sleep(time.Second)
		second.wantOn(0)

		c.sever(0, 1, syscall.ECONNREFUSED)
		time.Sleep(time.Second / 2)
		c.wantOn(0)
		second.wantOn()
	})
}

// The last node's promise of the second singleton has ended with the first claim, so it doesn't cover the next claim.
func TestPromiseFromAnEarlierClaimDoesNotCount(t *testing.T) {
	withTrios(t, 0, 0, func(c *trio) {
		second := &job{t: c.t, name: "second", minMembers: 2}
		c.nodes[1].SetReady(false)
		c.nodes[2].SetReady(false)
		second.runOn(c.t.Context(), c.nodes[0], 0)

		ctx, withdraw := context.WithCancel(c.t.Context())
		second.runOn(ctx, c.nodes[2], 2)
		time.Sleep(time.Second)
		second.wantOn(0)
		withdraw()
		time.Sleep(time.Second)
		second.wantOn()

		second.runOn(c.t.Context(), c.nodes[1], 1)
		second.runOn(c.t.Context(), c.nodes[2], 2)
		time.Sleep(100 * time.Millisecond) // the holder hears of both, but hasn't claimed yet
		c.sever(0, 2, nil)
		time.Sleep(time.Second)
		second.wantOn(0)

		c.sever(0, 1, syscall.ECONNREFUSED)
		time.Sleep(time.Second / 2)
		c.wantOn(0)
		second.wantOn()
	})
}

// The third node misses that the holder has given up the singleton, so it has to learn that from the successor.
func TestHandoffBesideAStalledLink(t *testing.T) {
	for name, handOff := range map[string]func(*trio){
		"the holder stays": func(c *trio) { c.nodes[0].SetReady(false) },
		"the holder stops": func(c *trio) {
			time.AfterFunc(1500*time.Millisecond, c.net.Heal)
			c.nodes[0].Stop()
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTrios(t, 0, 0, func(c *trio) {
				c.nodes[1].SetReady(false)
				time.Sleep(time.Second)
				c.net.Cut(c.ips[0], c.ips[1])
				handOff(c)
				time.Sleep(15 * time.Second)
				c.wantOn(2)
				c.wantStarts(2)
				c.wantSmooth(100 * time.Millisecond)
			})
		})
	}
}

// The successor and the old holder are a majority, while the third node is still bound by its promise to that holder.
// If the successor started now, it would have to stop again as soon as the old holder is gone.
func TestSuccessorWaitsForAPeerThatRefusesIt(t *testing.T) {
	var stallsAfter time.Duration
	withTrios(t, 0, 0, func(c *trio) {
		c.nodes[1].SetReady(false)
		time.Sleep(time.Second)
		c.net.Cut(c.ips[0], c.ips[1])
		c.nodes[0].SetReady(false)

		stallsAfter = stallsAfter%(8*time.Millisecond) + time.Millisecond // each run tries another step of the handoff
		time.Sleep(stallsAfter - time.Millisecond/2)
		c.net.SetLosses(c.ips[1:2], c.ips[2:], true, true) // the successor may hear late that the promise is over
		time.Sleep(100 * time.Millisecond)
		c.sever(0, 2, syscall.ECONNREFUSED)
		time.Sleep(time.Second)
		c.net.SetLosses(c.ips[1:2], c.ips[2:], false, false)

		time.Sleep(30 * time.Second)
		c.wantOn(2)
		c.wantStarts(2)
	})
}

// A successor that was cut off first has used up its takeover delay when it returns, so a promise can't count on that.
func TestSuccessorThatWasCutOffRunsNoSecondCopy(t *testing.T) {
	for _, successor := range []int{1, 2} {
		withTrios(t, 0, 0, func(c *trio) {
			returning, third := c.ips[successor:][:1], c.ips[3-successor:][:1]
			c.net.SetLosses(returning, []string{c.ips[0], third[0]}, true, true)
			time.Sleep(5 * time.Second)
			c.lose(true, true, 5*time.Second)
			c.net.SetLosses(c.ips[:1], third, true, false)
			time.Sleep(3 * time.Second)
			c.sleepUpTo(2 * time.Second)

			c.net.SetLosses(returning, third, false, false)
			time.Sleep(20 * time.Second)
			c.wantTakeover()
		})
	}
}

func TestUnequalDownAfterRunsNoSingletonTwice(t *testing.T) {
	for _, tt := range []struct{ holder, peers time.Duration }{
		{30 * time.Second, 10 * time.Second}, {10 * time.Second, 30 * time.Second}, {10 * time.Second, 4 * time.Second},
	} {
		t.Run(fmt.Sprint(tt.holder, " beside ", tt.peers), func(t *testing.T) {
			withTrios(t, tt.holder, tt.peers, func(c *trio) {
				c.lose(true, true, tt.peers+5*time.Second)
				c.wantTakeover()
			})
		})
	}
}

func TestPatientPeerKeepsALostMember(t *testing.T) {
	withTrios(t, time.Minute, 0, func(c *trio) {
		c.net.SetLosses(c.ips[2:], c.ips[:2], true, true)
		time.Sleep(55 * time.Second)
		wantStates(c.t, c.nodes[1].Members(), "ready ready (ready)")
		time.Sleep(7 * time.Second)
		wantStates(c.t, c.nodes[1].Members(), "ready ready")
	})
}

func TestExpiredPromiseIsLogged(t *testing.T) {
	withTrios(t, 0, 0, func(c *trio) {
		c.lose(true, true, 5*time.Second)
		c.lose(true, false, 5*time.Second)
		c.wantOn()

		warnings := 0
		for line := range strings.Lines(c.log.String()) {
			if testutil.Has(line, "WARN … name=job … DownAfter") {
				warnings++
			}
		}
		if warnings != 1 {
			c.t.Errorf("got %d warnings that name DownAfter and the job, want 1:\n%s", warnings, &c.log)
		}
	})
}

func TestPromiseSurvivesHarmlessFaults(t *testing.T) {
	testutil.SkipUnlessLong(t)
	for name, fault := range map[string]func(*trio){
		"an outage of 5 s": func(c *trio) { c.lose(true, true, 5*time.Second) },
		"a freeze of 7 s": func(c *trio) { // as after a freeze, the bytes arrive without a backoff after a Cut
			c.net.Cut(c.ips[0], c.ips[1])
			c.net.Cut(c.ips[0], c.ips[2])
			time.Sleep(7 * time.Second)
		},
		"a reset of all links": func(c *trio) {
			for i, ip := range c.ips {
				c.net.Reset(ip, c.ips[(i+1)%3])
			}
		},
		"a rollout of the peers": func(c *trio) {
			for _, i := range []int{1, 2, 1} {
				c.nodes[i].Stop()
				c.start(i, 0)
				testutil.Must(c.t, c.nodes[i].WaitReady(testutil.Within(c.t, time.Minute)))
			}
		},
		"10 percent packet loss": func(c *trio) {
			for range 2000 {
				for _, peer := range c.ips[1:] {
					c.net.SetLosses(c.ips[:1], []string{peer}, c.random.IntN(10) == 0, c.random.IntN(10) == 0)
				}
				time.Sleep(30 * time.Millisecond)
			}
		},
	} {
		for _, roundTrip := range []time.Duration{time.Millisecond, 300 * time.Millisecond} {
			t.Run(fmt.Sprint(name, " at ", roundTrip), func(t *testing.T) {
				withTrios(t, 0, 0, func(c *trio) {
					c.net.Delay(roundTrip / 2)
					time.Sleep(4 * time.Second)
					fault(c)
					c.net.Heal()
					time.Sleep(15 * time.Second)
					c.wantOn(0)
					c.wantStarts(1)
				})
			})
		}
	}
}

// Before Linux 6.15, the backoff keeps doubling, so TCP resumes 52 seconds after the first packet was lost.
func TestLongPromiseSurvivesWhatItsLinkSurvives(t *testing.T) {
	withTrios(t, time.Minute, time.Minute, func(c *trio) {
		c.net.SetMaxBackoff(2 * time.Minute)
		for range 3 {
			c.lose(true, true, 29*time.Second)
			c.lose(false, false, time.Minute)
			c.sleepUpTo(12 * time.Second)
		}
		c.wantOn(0)
		c.wantStarts(1)
	})
}

// Timeouts grow with the round-trip time, so a time that an outage has lengthened must not stay.
func TestRoundTripIsMeasuredBesideRenewals(t *testing.T) {
	withTrios(t, 0, 0, func(c *trio) {
		for range 2 {
			c.lose(true, true, 5*time.Second)
			c.lose(false, false, 40*time.Second)
		}
		for i, node := range c.nodes {
			for _, link := range node.Status().Links {
				if link.RTT != 2*time.Millisecond {
					c.t.Errorf("node %d has a round trip of %s to %s, want 2ms", i, link.RTT, link.Node)
				}
			}
		}
	})
}

// The first redials are reset, because a dying process may close its listener last.
func TestRestartOfTheHolderEndsThePromises(t *testing.T) {
	withTrios(t, 0, 0, func(c *trio) {
		c.net.Block(c.ips[0], c.ips[1], syscall.ECONNRESET)
		time.AfterFunc(10*time.Millisecond, c.net.Heal)
		c.net.Host(c.ips[0]).Crash()
		c.nodes[0].Stop()
		time.Sleep(time.Second)
		c.start(0, 0)
		time.Sleep(500 * time.Millisecond)
		c.wantOnOne()
	})
}

// A standby advertises the holder's address. The peers refuse it until they lose the holder, or that misses a ping.
func TestStandbyAtTheHoldersAddressEndsNoPromise(t *testing.T) {
	for name, fault := range map[string]func(*trio){
		"the holder is silent": func(*trio) {},
		"a proxy switches to the standby": func(c *trio) {
			c.net.Balance(c.ips[0], "10.0.0.9")
			c.net.ResetEnd(c.ips[1], c.ips[0])
			c.net.ResetEnd(c.ips[2], c.ips[0])
		},
		"a proxy hangs up before it switches": func(c *trio) {
			c.net.Balance(c.ips[0], "10.0.0.9")
			for _, peer := range c.ips[1:] {
				c.net.Block("10.0.0.9", peer, syscall.ECONNRESET)
				c.net.ResetEnd(peer, c.ips[0])
			}
			time.Sleep(time.Second / 2)
			c.net.Heal()
			c.lose(true, true, 0)
		},
	} {
		t.Run(name, func(t *testing.T) {
			withTrios(t, 0, 0, func(c *trio) {
				c.lose(true, true, 0)
				config := c.net.Boot("10.0.0.9").Config(mesh.Config{Advertise: c.ips[0]})
				topologies := []cluster.Topology{{Name: "trio", Strategy: static.Strategy{Hosts: c.ips[1:]}}}
				logger := cluster.WithLogger(config.Logger)
				standby := testutil.MustGet(cluster.Start(topologies, cluster.WithMesh(config), logger))
				defer standby.Stop()
				fault(c)

				testutil.Must(c.t, standby.WaitReady(testutil.Within(c.t, 5*time.Second)))
				time.Sleep(15 * time.Second)
				c.wantTakeover()
			})
		})
	}
}

// rejectPeers lets a host without a listener answer in the holder's place, and returns that host. The peers see what
// they would see after a crash, while the holder only hears nothing.
func (c *trio) rejectPeers() *testnet.Host {
	c.lose(true, true, 0)
	host := c.net.Boot("10.0.0.9")
	c.net.Balance(c.ips[0], host.IP())
	c.net.ResetEnd(c.ips[1], c.ips[0])
	c.net.ResetEnd(c.ips[2], c.ips[0])
	return host
}

func TestFirewallOfALivingHolderEndsNoPromise(t *testing.T) {
	withTrios(t, 0, 0, func(c *trio) {
		c.rejectPeers()
		time.Sleep(5 * time.Second)
		c.wantOn(0)
		time.Sleep(10 * time.Second)
		c.wantTakeover()
	})
}

// This is case 5 of "How a singleton can run twice". The holder is alive, but shows all three signs of a restart.
func TestTwoCopiesAfterAMovedAddressEndWithThePromise(t *testing.T) {
	withTrios(t, 0, 0, func(c *trio) {
		host := c.rejectPeers()
		time.Sleep(time.Second)

		config := host.Config(mesh.Config{Advertise: c.ips[0]})
		topologies := []cluster.Topology{{Name: "trio", Strategy: static.Strategy{Hosts: c.ips[1:]}}}
		logger := cluster.WithLogger(config.Logger)
		standby := testutil.MustGet(cluster.Start(topologies, cluster.WithMesh(config), logger))
		defer standby.Stop()
		time.Sleep(2 * time.Second)
		c.wantStarts(2)

		time.Sleep(7 * time.Second)
		c.wantOnOne()
	})
}

func TestRestartBesideASlowFunctionEndsNoPromise(t *testing.T) {
	withTrios(t, 0, 0, func(c *trio) {
		c.cleanup = 9 * time.Second
		go c.nodes[0].Stop()
		time.Sleep(6 * time.Second) // it has given up on the function, and left
		c.start(0, 0)
		time.Sleep(15 * time.Second)
		c.wantOnOne()
		c.wantSmooth(time.Minute)
	})
}

// The new instance has made no promise itself. It listens at once, so no peer has found the port closed.
func TestRestartedHolderSaysThatItsSingletonWaitsForAPromise(t *testing.T) {
	withTrios(t, 0, 0, func(c *trio) {
		c.net.Host(c.ips[0]).PowerOff()
		c.nodes[0].Stop()
		c.start(0, 0)
		time.Sleep(5 * time.Second)

		for i, n := range c.nodes {
			if problem := n.Status().Singletons[0].Problem; !testutil.Has(problem, "promise … DownAfter") {
				c.t.Errorf("node %d reports %q", i, problem)
			}
		}
	})
}

// A holder that was frozen has lost its promises, and must not beat its successor by the side that it had before.
func TestAHolderWithLeasesAnnouncesNoSide(t *testing.T) {
	withTrios(t, 10*time.Second, 10*time.Second, func(c *trio) {
		c.wantOn(0)
		for _, r := range layer.CoreOf(c.nodes[1]).Mesh.Snapshot().Records {
			if len(r.Offers) != 1 || r.Offers[0].Side != 0 {
				c.t.Errorf("%s offers %+v; want one offer without a side", r.Node, r.Offers)
			}
		}
	})
}
