package majority_test

import (
	"context"
	"errors"
	"net"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/layer"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/testkit/harness"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy"
)

// A service is a fleet whose discovery follows its nodes, and a partition.
type service struct {
	*harness.Fleet

	discover func(s *service, self string) []cluster.Strategy
	expect   int
	options  []cluster.Option

	mu     sync.Mutex
	listed []string
	cutOff map[string]bool
}

func newService(f *harness.Fleet, size int, discover func(*service, string) []cluster.Strategy) *service {
	s := &service{Fleet: f, discover: discover, cutOff: map[string]bool{}}
	for i := range size {
		s.start(ip(i))
	}
	time.Sleep(time.Minute)
	return s
}

func (s *service) start(host string) {
	s.mu.Lock()
	s.listed = append(s.listed, host)
	s.mu.Unlock()

	r := harness.Release{Expect: s.expect, Options: s.options}
	for i, found := range s.discover(s, host) {
		r.Topologies = append(r.Topologies, cluster.Topology{Name: string(rune('a' + i)), Strategy: found})
	}
	s.Start(host, nil, r)
}

func (s *service) delist(n *harness.Instance) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.listed = slices.DeleteFunc(s.listed, func(host string) bool { return host == n.Host.IP() })
}

func (s *service) stop(n *harness.Instance) { n.Stop(); s.delist(n) }

func (s *service) powerOff(nodes ...int) {
	for _, i := range nodes {
		s.Node(i).Host.PowerOff()
		s.delist(s.Node(i))
	}
	for _, i := range nodes {
		s.Node(i).Stop() // or it would keep renewing its lease
	}
}

// cut separates some of the first nine hosts from the others.
func (s *service) cut(side ...string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, host := range side {
		s.cutOff[host] = true
		for i := range 9 {
			if !slices.Contains(side, ip(i)) {
				s.Net.Cut(host, ip(i))
			}
		}
	}
}

// poll returns a strategy that turns the listed hosts into a result. near has the others on the node's own side.
func (s *service) poll(self string, answer func(all, near []cluster.Node, isCutOff bool) strategy.Answer) cluster.Strategy {
	return strategy.Poller{Interval: 5 * time.Second, Lookup: func(context.Context, strategy.Discovery) strategy.Answer {
		s.mu.Lock()
		defer s.mu.Unlock()
		var all, near []cluster.Node
		for _, host := range s.listed {
			all = append(all, cluster.Node(host))
			if host != self && s.cutOff[host] == s.cutOff[self] {
				near = append(near, cluster.Node(host))
			}
		}
		return answer(all, near, s.cutOff[self])
	}}
}

func fixed(indexes ...int) func(*service, string) []cluster.Strategy {
	var all []string
	for _, i := range indexes {
		all = append(all, ip(i))
	}
	return func(*service, string) []cluster.Strategy { return []cluster.Strategy{listing(all...)} }
}

func polled(answer func(all, near []cluster.Node, isCutOff bool) strategy.Answer) func(*service, string) []cluster.Strategy {
	return func(s *service, self string) []cluster.Strategy { return []cluster.Strategy{s.poll(self, answer)} }
}

func likeGossip(_, near []cluster.Node, _ bool) strategy.Answer { return strategy.Answer{Nodes: near} }

func likeDNS(all, _ []cluster.Node, _ bool) strategy.Answer { return strategy.Answer{Nodes: all} }

func TestOneNodeOfThreeThatIsCutOffNeverHasTheMajority(t *testing.T) {
	kinds := map[string]struct {
		discover func(*service, string) []cluster.Strategy
		forgets  bool // a node that restarts can't learn of the others
	}{
		"a full list":   {discover: fixed(0, 1, 2)},
		"the only seed": {discover: fixed(0), forgets: true},
		"two seeds":     {discover: fixed(0, 1), forgets: true},
		"gossip":        {discover: polled(likeGossip), forgets: true},
		"DNS":           {discover: polled(likeDNS)},
		"gossip beside a seed": {forgets: true, discover: func(s *service, self string) []cluster.Strategy {
			return []cluster.Strategy{listing(ip(0)), s.poll(self, likeGossip)}
		}},
		"a registry that's cut off too": {discover: polled(func(all, _ []cluster.Node, isCutOff bool) strategy.Answer {
			if isCutOff {
				return strategy.Answer{Err: errors.New("timeout")}
			}
			return strategy.Answer{Nodes: all, Complete: true}
		})},
	}
	deploys := map[string]func(*service){
		"no deploy": func(*service) {},
		"the others are replaced": func(s *service) {
			for i := 2; i <= 3; i++ {
				s.start(ip(i + 2))
				time.Sleep(20 * time.Second)
				s.stop(s.Node(i))
			}
		},
		"the others are replaced slowly, and stop first": func(s *service) {
			for i := 2; i <= 3; i++ {
				s.stop(s.Node(i))
				time.Sleep(2 * time.Minute)
				s.start(ip(i + 2))
				time.Sleep(20 * time.Second)
			}
		},
		"it's replaced": func(s *service) {
			s.start(ip(8))
			time.Sleep(20 * time.Second)
			s.stop(s.Node(1))
		},
		"it restarts": func(s *service) { s.stop(s.Node(1)); s.start(ip(0)) },
	}

	for kind, tt := range kinds {
		for name, deploy := range deploys {
			if tt.forgets && name == "it restarts" {
				continue
			}
			harness.RunInFleet(t, kind+"/"+name, func(f *harness.Fleet) {
				s := newService(f, 3, tt.discover)
				s.cut(ip(0), ip(8))
				time.Sleep(linkapi.SilenceWait + time.Minute)
				deploy(s)

				// A side that has gained the majority keeps it, so the end tells all.
				time.Sleep(time.Duration(testutil.Scale(7, 60)) * time.Minute)
				for _, n := range s.Instances {
					if s.cutOff[n.Host.IP()] && n.Sup.InMajority() {
						f.Errorf("%s is in the majority:\n%s", n.Host.IP(), n.Logs.String())
					}
				}
			})
		}
	}
}

func TestACutOffNodeKeepsWaitingInOddPartitions(t *testing.T) {
	reject := func(s *service) {
		s.cut(ip(0), ip(8))
		for _, near := range []int{0, 8} {
			for far := 1; far < 8; far++ {
				s.Net.Block(ip(near), ip(far), syscall.ECONNREFUSED)
			}
		}
	}
	replace := func(s *service, old, next int) {
		s.start(ip(next))
		time.Sleep(20 * time.Second)
		s.stop(s.Node(old + 1))
	}
	withLease := []cluster.Option{cluster.WithLease(&testutil.Lease{})}

	for name, story := range map[string]func(*service){
		"a firewall rejects, and the others are replaced": func(s *service) { reject(s); replace(s, 1, 3); replace(s, 2, 4) },
		"a firewall rejects, and it's replaced":           func(s *service) { reject(s); time.Sleep(time.Minute); replace(s, 0, 8) },
		"only it has a lease": func(s *service) {
			s.options = withLease
			replace(s, 0, 8)
			time.Sleep(2 * time.Minute)
			s.cut(ip(0), ip(8))
		},
		"a deploy that has added a lease to two nodes is rolled back": func(s *service) {
			s.options = []cluster.Option{cluster.WithLease(&testutil.Lease{})}
			replace(s, 0, 8)
			replace(s, 1, 3)
			s.cut(ip(0), ip(8))
			s.options = nil
			replace(s, 3, 4)
		},
		"it gets a lease while it's cut off": func(s *service) {
			s.cut(ip(0), ip(8))
			time.Sleep(time.Minute)
			s.options = []cluster.Option{cluster.WithLease(&testutil.Lease{})}
			replace(s, 0, 8)
		},
		"it restarts, and can't resolve the name of all hosts": func(s *service) {
			s.cut(ip(0))
			s.DNSFailure.Store(&net.DNSError{Err: "timeout", Name: "web", IsTimeout: true})
			s.discover = func(*service, string) []cluster.Strategy { return []cluster.Strategy{listing("web")} }
			s.stop(s.Node(1))
			s.start(ip(0))
		},
	} {
		harness.RunInFleet(t, name, func(f *harness.Fleet) {
			s := newService(f, 3, polled(likeDNS))
			story(s)
			time.Sleep(2 * linkapi.SilenceWait)
			for _, n := range s.Instances {
				if host := n.Host.IP(); (host == ip(0) || host == ip(8)) && n.Sup.InMajority() {
					f.Errorf("%s is in the majority:\n%s", host, n.Logs.String())
				}
			}
		})
	}
}

func TestAWaitForDeadHostsNeedsNoOperator(t *testing.T) {
	withLease := func(f *harness.Fleet) *service {
		s := newService(f, 0, fixed(0, 1, 2))
		s.options = []cluster.Option{cluster.WithLease(&testutil.Lease{})}
		for i := range 3 {
			s.start(ip(i))
		}
		time.Sleep(30 * time.Second)
		return s
	}
	for name, start := range map[string]func(*harness.Fleet) *service{
		"the lease has never been renewed": withLease,
		"one of them has only just got the lease": func(f *harness.Fleet) *service {
			s := withLease(f)
			time.Sleep(time.Minute)
			s.stop(s.Node(3))
			s.start(ip(2))
			time.Sleep(5 * time.Second)
			return s
		},
		"they're delisted, beside listed hosts without a node": func(f *harness.Fleet) *service {
			s := newService(f, 3, polled(likeDNS))
			s.mu.Lock()
			defer s.mu.Unlock()
			s.listed = append(s.listed, ip(5), ip(6))
			return s
		},
	} {
		harness.RunInFleet(t, name, func(f *harness.Fleet) {
			s := start(f)
			s.powerOff(2, 3)
			time.Sleep(linkapi.SilenceWait + 2*noticed)
			if !s.Node(1).Sup.InMajority() {
				f.Errorf("the node is still waiting:\n%s", s.Node(1).Logs.String())
			}
		})
	}
}

// Each case follows the log's last hint to the letter.
func TestTheWayOutOfAWaitWorks(t *testing.T) {
	startTwo := func(s *service) { s.start(ip(3)); s.start(ip(4)) }
	restartWith := func(discover func(*service, string) []cluster.Strategy) func(*service) {
		return func(s *service) { s.discover = discover; s.stop(s.Node(1)); s.start(ip(0)) }
	}
	for name, tt := range map[string]struct {
		discover     func(*service, string) []cluster.Strategy
		size         int
		dead         []int
		hint, status string
		follow       func(*service)
	}{
		"a static list": {
			discover: fixed(0, 1, 2), size: 3, dead: []int{2, 3},
			hint: "delist them", status: "delisted", follow: restartWith(fixed(0)),
		},
		"gossip": {
			discover: polled(likeGossip), size: 3, dead: []int{2, 3},
			hint: "start new nodes", status: "new nodes", follow: startTwo,
		},
		"a seed": {
			discover: fixed(0), size: 3, dead: []int{2, 3},
			hint: "start new nodes", status: "new nodes", follow: startTwo,
		},
		"a host that isn't in its list": {
			discover: fixed(5, 6, 7), size: 1,
			hint: "delist any that don't exist", status: "delisted", follow: restartWith(fixed()),
		},
		"the same, with the override": {
			discover: fixed(5, 6, 7), size: 1,
			hint: "delist", status: "delisted", follow: func(s *service) { s.expect = 1; restartWith(s.discover)(s) },
		},
	} {
		harness.RunInFleet(t, name, func(f *harness.Fleet) {
			for i := 5; i <= 7; i++ {
				f.Net.Boot(ip(i)).PowerOff()
			}
			s := newService(f, tt.size, tt.discover)
			s.powerOff(tt.dead...)
			time.Sleep(2*linkapi.SilenceWait + time.Minute)

			n := s.Node(1)
			_, warning, _ := strings.Cut(n.Logs.String(), `WARN msg="this node keeps waiting for the missing nodes"`)
			warning, _, _ = strings.Cut(warning, "\n")
			problem := layer.CoreOf(n.Sup).Status().Minority
			if !n.Sup.Status().InMinority || !strings.Contains(warning, tt.hint) || !strings.Contains(problem, tt.status) {
				f.Fatalf("the status says %q; want a wait, %q, and the hint %q in:\n%s", problem, tt.status, tt.hint, n.Logs.String())
			}

			tt.follow(s)
			time.Sleep(90 * time.Second)
			if !s.Node(1).Sup.InMajority() {
				f.Errorf("the node is still waiting:\n%s", s.Node(1).Logs.String())
			}
		})
	}
}

func TestTheOverrideEndsAWaitInARollingRestart(t *testing.T) {
	harness.InFleet(t, 0, func(f *harness.Fleet) {
		s := newService(f, 5, fixed(0, 1, 2, 3, 4))
		s.powerOff(3, 4, 5)
		time.Sleep(2 * linkapi.SilenceWait)

		s.expect = 1
		for i := range 2 {
			s.stop(s.Node(i + 1))
			s.start(ip(i))
			time.Sleep(20 * time.Second)
		}
		time.Sleep(linkapi.SilenceWait)
		if !s.Node(1).Sup.InMajority() || !s.Node(2).Sup.InMajority() {
			f.Errorf("the nodes are still waiting:\n%s", s.Node(2).Logs.String())
		}
	})
}

func TestANodeThatStartsBesideSilentHostsCountsEachOnce(t *testing.T) {
	for name, tt := range map[string]struct {
		first, second []string
		leads         bool
	}{
		"one host with two names": {[]string{ip(0), "other"}, []string{ip(0), ip(1)}, true},
		"two hosts in two lists":  {[]string{ip(0), "other"}, []string{ip(2)}, false},
		"two hosts with IPv6":     {[]string{"[fd00::2]"}, []string{"[fd00::3]"}, false},
	} {
		harness.RunInFleet(t, name, func(f *harness.Fleet) {
			f.Net.SetName("other", ip(1))
			for _, host := range []string{ip(1), ip(2), "fd00::2", "fd00::3"} {
				f.Net.Boot(host).PowerOff()
			}
			s := newService(f, 1, func(*service, string) []cluster.Strategy {
				return []cluster.Strategy{listing(tt.first...), listing(tt.second...)}
			})
			time.Sleep(linkapi.SilenceWait + time.Minute)
			if got := s.Node(1).Sup.InMajority(); got != tt.leads {
				f.Errorf("InMajority is %t; want %t:\n%s", got, tt.leads, s.Node(1).Logs.String())
			}
		})
	}
}
