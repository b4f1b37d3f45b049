package specpeer_test

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/specpeer"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/libcluster-go/cluster/transport/mesh/meshtest"
	"github.com/libcluster-go/cluster/transport/mesh/pubsub"
)

const secret = "correct horse battery staple"

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func startCluster(t *testing.T, config mesh.Config) *meshtest.Cluster {
	t.Helper()
	config.Secrets = []string{secret}
	return meshtest.Start(t, 3, meshtest.Options{Mesh: config})
}

// start starts a peer without links on a new host.
func start(t *testing.T, c *meshtest.Cluster, ip string, config specpeer.Config) *specpeer.Peer {
	t.Helper()
	network := c.Network.Boot(ip).Config(mesh.Config{}).Network
	listener, err := network.Listen(t.Context(), ip+":4370")
	must(t, err)

	config.Listener, config.Dial, config.Secret = listener, network.Dial, secret
	p, err := specpeer.Start(config)
	must(t, err)
	t.Cleanup(p.Close)
	return p
}

// join starts a peer that knows only the cluster's first node.
func join(t *testing.T, c *meshtest.Cluster, config specpeer.Config) *specpeer.Peer {
	t.Helper()
	p := start(t, c, transport.Node(config.Node).Host(), config)
	must(t, p.Connect(c.Node(0).Mesh().Self().Addr()))
	time.Sleep(3 * time.Second)
	return p
}

// recordOf returns what a node knows about a peer. Its Node is empty if that is no member.
func recordOf(n *meshtest.Node, p *specpeer.Peer) transport.Record {
	for _, r := range n.Mesh().Snapshot().Records {
		if r.Instance == hex.EncodeToString([]byte(p.Instance)) {
			return r
		}
	}
	return transport.Record{}
}

// runJob offers a singleton on all nodes. The channel receives the node of each start.
func runJob(t *testing.T, c *meshtest.Cluster, name string) <-chan int {
	t.Helper()
	starts := make(chan int, 100)
	for _, n := range c.Running() {
		go func() {
			_ = n.RunSingleton(t.Context(), cluster.Singleton{Name: name, Run: func(ctx context.Context) error {
				starts <- n.Index
				<-ctx.Done()
				return nil
			}})
		}()
	}
	return starts
}

// forBothReleases runs a test with a peer of this release, and with one whose frames have grown.
func forBothReleases(t *testing.T, test func(t *testing.T, c *meshtest.Cluster, p *specpeer.Peer)) {
	t.Helper()
	for name, growth := range map[string]string{"this release": "", "a later release": "\xff a field of a later release"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := startCluster(t, mesh.Config{})
				p := join(t, c, specpeer.Config{Node: "guest@10.0.1.1:4370", Growth: growth})
				p.SetReady("worker", "theirs")
				time.Sleep(time.Second)
				test(t, c, p)
			})
		})
	}
}

func TestBecomesAReadyMember(t *testing.T) {
	forBothReleases(t, func(t *testing.T, c *meshtest.Cluster, p *specpeer.Peer) {
		t.Helper()
		time.Sleep(time.Minute)
		for _, n := range c.Running() {
			r, s := recordOf(n, p), n.Mesh().Snapshot()
			if !r.Linked || r.State != transport.Ready || r.Meta["language"] != "other" ||
				!slices.Equal(r.Roles, []string{"worker"}) {
				t.Errorf("node %d sees %+v; want a ready peer with its role and metadata", n.Index, r)
			}
			if !s.Agreement.Agreed || len(s.Ended) > 0 {
				t.Errorf("node %d: agreed is %t, and these links have ended: %v", n.Index, s.Agreement.Agreed, s.Ended)
			}
			must(t, n.WaitMembers(t.Context(), 4))
		}

		must(t, c.Node(1).Drain(t.Context()))
		must(t, c.Stop(1)) // fails unless the peer confirms the stop
	})
}

func TestComputesTheSameOwners(t *testing.T) {
	if got := specpeer.Score("web-1", "user:42"); got != 0xb1d3a25abae {
		t.Errorf("got the score %#x, which isn't that of SPEC.md's example", got)
	}

	forBothReleases(t, func(t *testing.T, c *meshtest.Cluster, p *specpeer.Peer) {
		t.Helper()
		twin := join(t, c, specpeer.Config{Node: "guest@10.0.1.2:4370"})
		for _, identities := range []string{"distinct", "equal"} {
			for role, members := range map[string]cluster.Members{"": c.Node(2).Members(), "worker": c.Node(2).Members().WithRole("worker")} {
				owned := 0
				for i := range 300 {
					key := fmt.Sprint("key ", i)
					want, err := members.Owner(key)
					if got := p.Owner(role, key); err != nil || got != string(want.Node) {
						t.Fatalf(
							"%s identities, role %q: the peer gives %q to %s; want %s, %v",
							identities,
							role,
							key,
							got,
							want.Node,
							err,
						)
					}
					if string(want.Node) == p.Node {
						owned++
					}
				}
				if owned < 30 {
					t.Errorf("%s identities, role %q: the peer owns only %d of 300 keys", identities, role, owned)
				}
			}

			twin.SetReady("worker")
			time.Sleep(time.Second)
		}
	})
}

// Both loops need more credit than a link begins with.
func TestAnswersRequestsAndGetsTopics(t *testing.T) {
	forBothReleases(t, func(t *testing.T, c *meshtest.Cluster, p *specpeer.Peer) {
		t.Helper()
		m, node := c.Node(1).Mesh(), transport.Node(p.Node)
		for i := range 200 {
			reply, err := m.Request(t.Context(), node, "echo", fmt.Append(nil, i), mesh.WithHeader("tenant", "a"))
			if err != nil || string(reply) != fmt.Sprint(i) {
				t.Fatalf("request %d: got %q, %v", i, reply, err)
			}
		}
		for subject, want := range map[string]error{"fail": mesh.ErrorCode("sold_out"), "other": mesh.ErrNoHandler} {
			if _, err := m.Request(t.Context(), node, subject, []byte("sold_out")); !errors.Is(err, want) {
				t.Errorf("%s: got %v, want %v", subject, err, want)
			}
		}

		topics, err := pubsub.New(m)
		must(t, err)
		var want []string
		for i := range 100 {
			data := fmt.Sprintf("%20000d", i)
			must(t, topics.Publish(t.Context(), "news", []byte(data)))
			want = append(want, "news: "+data)
		}
		if synctest.Wait(); !slices.Equal(p.Published(), want) {
			t.Errorf("got %d publications, want all %d in order", len(p.Published()), len(want))
		}
	})
}

func TestTakesPartInSingletons(t *testing.T) {
	forBothReleases(t, func(t *testing.T, c *meshtest.Cluster, p *specpeer.Peer) {
		t.Helper()
		ours, theirs := runJob(t, c, "ours"), runJob(t, c, "theirs")
		time.Sleep(2 * time.Second)
		if len(ours) != 1 || len(theirs) != 0 {
			t.Errorf("got %d starts, and %d of the job that the peer runs; want 1 and 0", len(ours), len(theirs))
		}

		p.SetReady("worker")
		time.Sleep(2 * time.Second)
		if len(theirs) != 1 {
			t.Errorf("got %d starts after the peer has given up its job, want 1", len(theirs))
		}
	})
}

func TestRelaysKeepUnknownFields(t *testing.T) {
	forBothReleases(t, func(t *testing.T, c *meshtest.Cluster, p *specpeer.Peer) {
		t.Helper()
		c.Network.Cut("10.0.1.1", "10.0.1.2")
		far := join(t, c, specpeer.Config{Node: "far@10.0.1.2:4370"})
		p.SetReady("other role", "theirs")
		time.Sleep(2 * time.Second)

		if got, want := far.Members(), p.Members(); len(got) != 5 || !slices.Equal(got, want) {
			t.Errorf("the two ends of a cut link have different records:\n%q\n%q", got, want)
		}
	})
}
