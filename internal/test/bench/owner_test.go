//go:build linux

package bench

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"testing"

	"github.com/grafana/ckit/peer"
	"github.com/grafana/ckit/shard"
	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport"
)

// An ownerFunc returns the node that owns a key.
type ownerFunc func(key string) (string, error)

type sharder struct {
	name  string
	build func(nodes []string) ownerFunc
}

func sharders() []sharder { return []sharder{{"mesh", membersOwner}, {"ckit", ckitOwner}} }

// BenchmarkOwner compares Members.Owner with a ring of grafana/ckit. Both hash a key of 12 bytes. The ring has 256
// tokens for each node, the smaller of the two numbers that ckit recommends. Its Lookup allocates, because it can
// return several owners.
func BenchmarkOwner(b *testing.B) {
	var keys [4096]string
	for i := range keys {
		keys[i] = key(i)
	}

	for _, size := range []int{10, 100, 1000} {
		for _, s := range sharders() {
			b.Run(fmt.Sprintf("%d-nodes/system=%s", size, s.name), func(b *testing.B) {
				owner := s.build(nodeNames(size))

				b.ReportAllocs()
				for i := 0; b.Loop(); i++ {
					if _, err := owner(keys[i%len(keys)]); err != nil {
						b.Fatal(err)
					}
				}
			})
		}
	}
}

// BenchmarkBalance reports how many keys the fullest of 10 nodes owns, relative to the
// mean. It fails if a node's departure moves a key between two nodes that stay.
func BenchmarkBalance(b *testing.B) {
	const size, keys = 10, 200_000
	nodes := nodeNames(size)
	leaving, staying := nodes[0], nodes[1:]

	ownerBefore, ownerAfter := membersOwner(nodes), membersOwner(staying)

	owned := map[string]int{}
	for b.Loop() {
		clear(owned)
		for i := range keys {
			before, errBefore := ownerBefore(key(i))
			after, errAfter := ownerAfter(key(i))
			if errBefore != nil || errAfter != nil {
				b.Fatal(errBefore, errAfter)
			}
			if before != leaving && after != before {
				b.Fatalf("%s moved from %s to %s when %s left", key(i), before, after, leaving)
			}
			owned[before]++
		}
	}

	fullest := slices.Max(slices.Collect(maps.Values(owned)))
	b.ReportMetric(0, "ns/op")
	b.ReportMetric(float64(fullest)/(keys/size), "max/mean")
}

func TestOwnerDoesNotAllocate(t *testing.T) {
	owner := membersOwner(nodeNames(100))
	if allocs := testing.AllocsPerRun(100, func() { owner("user/42") }); allocs > 0 {
		t.Errorf("got %v allocations, want none", allocs)
	}
}

func key(i int) string { return "user/" + strconv.Itoa(1_000_000+i) }

func nodeNames(n int) []string {
	var nodes []string
	for i := range n {
		nodes = append(nodes, fmt.Sprintf("10.0.%d.%d:4370", i/250, i%250+1))
	}
	return nodes
}

func membersOwner(nodes []string) ownerFunc {
	var all []transport.Member
	for _, node := range nodes {
		all = append(all, transport.Member{Node: cluster.Node(node), State: transport.Ready})
	}
	members := cluster.NewMembers(all)

	return func(key string) (string, error) {
		owner, err := members.Owner(key)
		return string(owner.Node), err
	}
}

func ckitOwner(nodes []string) ownerFunc {
	var peers []peer.Peer
	for _, node := range nodes {
		peers = append(peers, peer.Peer{Name: node, State: peer.StateParticipant})
	}
	ring := shard.Ring(256)
	ring.SetPeers(peers)

	return func(key string) (string, error) {
		owners, err := ring.Lookup(shard.StringKey(key), 1, shard.OpReadWrite)
		if err != nil {
			return "", err
		}
		return owners[0].Name, nil
	}
}
