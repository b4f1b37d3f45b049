package diagnostics

import (
	"cmp"
	"slices"
	"strings"

	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/status"
)

// foldedSuffix ends the name of a group's entry in the status. The status page knows it too.
const foldedSuffix = " (worst shard)"

// WaitsForMoreNodes is the Problem of a shard in a cold start.
const WaitsForMoreNodes = "the group is starting and waits up to 10 seconds for more nodes to share its tasks"

// isColdStart reports whether no member claims or runs any shard of a group.
func isColdStart(group string, records []linkapi.Record) bool {
	isTaken := func(o linkapi.Offer) bool { return o.Stage >= linkapi.Claiming && linkapi.GroupOf(o.Name) == group }
	return !slices.ContainsFunc(records, func(r linkapi.Record) bool { return slices.ContainsFunc(r.Offers, isTaken) })
}

// WhyNoShard says why no ready member runs a shard, for the error of a call to one of its tasks.
func WhyNoShard(name string, snapshot linkapi.Snapshot) string {
	offers := offersOf(name, snapshot.Records)
	if len(offers) == 0 {
		return "no member has started the group; check the group's name, and that a connected node calls tasks.Start"
	}
	return "the task isn't running: " + cmp.Or(describe(name, offers, snapshot).Problem, "it is moving")
}

// FoldShards keeps only the first of each group's shards that are worst off, so an alert on singletons fires once for a
// group. The entry's name leaves out the shard's number, because a metric's label must not change in each move.
func FoldShards(all []status.Singleton) (folded []status.Singleton) {
	index := map[string]int{} // of each group in folded
	for _, s := range all {
		if group := linkapi.GroupOf(s.Name); group != "" {
			s.Name = linkapi.ShardPrefix + group + foldedSuffix
		}

		switch i, known := index[s.Name]; {
		case !known:
			index[s.Name], folded = len(folded), append(folded, s)
		case len(s.RunsOn) != 1 && len(folded[i].RunsOn) == 1, s.Problem != "" && folded[i].Problem == "":
			folded[i] = s
		}
	}
	return folded
}

// FoldedGroup returns the name of the group that an entry of [FoldShards] stands for, or "" for an ordinary singleton.
func FoldedGroup(s status.Singleton) string {
	if rest, isGroup := strings.CutPrefix(s.Name, linkapi.ShardPrefix); isGroup {
		return strings.TrimSuffix(rest, foldedSuffix)
	}
	return ""
}
