package linkapi

import (
	"strings"
	"time"

	"github.com/libcluster-go/cluster/transport"
)

// A group of tasks is divided into shards, and each shard is an ordinary singleton. The shards of a group have their
// own loads, and operators see only one of them. Both follow from the names, because nodes that don't run the group,
// and the doctor, know nothing else.

// ShardPrefix begins the name of a shard. The group's name, a slash and a number follow; see the mesh's SPEC.md.
const ShardPrefix = "$tasks/"

// GroupOf returns the name of a shard's group, or "" if the singleton is no shard.
func GroupOf(singleton string) string {
	rest, isShard := strings.CutPrefix(singleton, ShardPrefix)
	if group, _, ok := strings.CutLast(rest, "/"); isShard && ok {
		return group
	}
	return ""
}

// AwaitedLeaders returns the members that have failed with singletons, and still have time to return.
func AwaitedLeaders(isFuture func(time.Time) bool, s Snapshot) (leaders []Tombstone) {
	for _, v := range s.Failed {
		if v.Runs() && isFuture(v.Deadline(s.TakeoverDelay())) {
			leaders = append(leaders, v)
		}
	}
	return leaders
}

// AwaitedLeaderOf returns one of the failed members in leaders that may still be running a singleton, or "".
func AwaitedLeaderOf(name string, leaders []Tombstone) transport.Node {
	for _, v := range leaders {
		if v.Singletons.MayHave(name) {
			return v.Node
		}
	}
	return ""
}
