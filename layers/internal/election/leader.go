package election

import (
	"fmt"
	"sync"

	"github.com/libcluster-go/cluster/internal/diagnostics"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/transport"
)

// leaders caches where each singleton runs. Only Leader fills it, so programs that call no singleton don't pay for it.
type leaders struct {
	mu       sync.Mutex
	changes  uint64 // Loop.Changes when snapshot was taken
	snapshot linkapi.Snapshot
	// byName has an entry for each singleton that a member offers. The entry is zero unless a ready member runs it.
	byName map[string]leader
}

type leader struct {
	node transport.Node
	rank contender // has only the fields that beats compares
}

// Leader returns the ready member that runs a singleton, or "". Of two copies, it takes the one that will stay; see
// contender.beats. offered reports whether any member offers the singleton.
func (set *Set) Leader(singleton string) (node transport.Node, offered bool) {
	h := &set.leaders
	h.mu.Lock()
	defer h.mu.Unlock()

	// Once the loop has ended, nobody counts the changes.
	if changes := set.cfg.Changes(); h.byName == nil || h.changes != changes || set.closed.Load() {
		h.changes, h.snapshot = changes, set.cfg.Snapshot()
		h.byName = leadersIn(h.snapshot.Records)
	}
	found, offered := h.byName[singleton]
	return found.node, offered
}

// WhyNoLeader says why the latest call of [Set.Leader] has found no leader, for the error of a call.
func (set *Set) WhyNoLeader(singleton string) string {
	h := &set.leaders
	h.mu.Lock()
	snapshot := h.snapshot
	_, offered := h.byName[singleton]
	h.mu.Unlock()

	switch {
	case linkapi.GroupOf(singleton) != "":
		return diagnostics.WhyNoShard(singleton, snapshot)
	case !offered:
		return fmt.Sprintf("no member is a candidate for the singleton %.140q; "+
			"check its name, and that a connected node calls singleton.Run", singleton)
	default:
		return fmt.Sprintf("the singleton %q has no ready leader; if that lasts, check the status page",
			singleton)
	}
}

func leadersIn(records []linkapi.Record) map[string]leader {
	byName := map[string]leader{}
	for _, r := range records {
		for _, o := range r.Offers {
			best, known := byName[o.Name]
			runs := o.Stage == linkapi.Running && r.State == transport.Ready
			switch rank := (contender{instance: r.Instance, stage: o.Stage, side: o.Side}); {
			case runs && rank.beats(best.rank):
				byName[o.Name] = leader{r.Node, rank}
			case !known:
				byName[o.Name] = leader{}
			}
		}
	}
	return byName
}
