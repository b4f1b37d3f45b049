package linkapi

import (
	"context"
	"crypto/sha256"
	"slices"
	"strings"
	"time"

	"github.com/libcluster-go/cluster/transport"
)

// This file has all that the core carries only for the layers: first for singletons and tasks, and then for keyed maps.

// A Stage says how close a node is to running a singleton, a function that runs on one node of the cluster. Each stage
// includes those before it.
type Stage uint8

// The stages that a node goes through before it runs a singleton.
const (
	Offering  Stage = iota // the node is willing to run the singleton: it has called singleton.Run
	Candidate              // the node could run the singleton now
	Claiming               // the node is about to start the singleton
	Running                // the singleton's function has not returned
)

// An Offer says that a node is willing to run a singleton.
type Offer struct {
	// Name is the singleton's name, 1 to 128 bytes.
	Name  string
	Stage Stage
	// Priority says how much the node is preferred for the singleton.
	Priority uint8
	// Side is the number of nodes on this side of a partition, or 0 for unknown. It decides between two running copies.
	Side uint8
	// MinMembers is how many linked nodes must offer the singleton, from 1 to 65,535.
	MinMembers int
}

// NeedsPromises reports whether the node claims or runs the singleton, and needs other nodes for that.
func (o Offer) NeedsPromises() bool { return o.Stage >= Claiming && o.MinMembers > 1 }

// A Promise is a peer's commitment to support no other claim on the singletons that this node claims or runs.
type Promise struct {
	Began   time.Time // when this node asked for the promise
	End     time.Time // until when this node may rely on the promise
	Refused []string  // the exceptions, which the peer has promised to another node; sorted
}

// Covers reports whether the peer has promised this node a singleton, whose claim was announced at the given time.
//
// One promise covers all singletons that the peer knew this node to claim or run. Suppose that this node runs x, and now
// claims y too. A promise that began before that claim says nothing about y, which the peer may have promised to another
// node since.
func (l Promise) Covers(name string, claimed time.Time) bool {
	_, refused := slices.BinarySearch(l.Refused, name)
	return !refused && !l.Began.Before(claimed)
}

// TakeoverDelay returns how long a singleton waits for a member that has failed while running it. After a reset, that
// member needs up to 2 seconds to return. After a cut, it needs up to Heartbeat more than its peers to notice.
func (s Snapshot) TakeoverDelay() time.Duration {
	return max(MinTakeoverDelay, min(s.Heartbeat, longestTiming)+time.Second)
}

// PromiseTime returns how long a promise lasts after its last renewal, if both nodes have the same DownAfter.
func (s Snapshot) PromiseTime() time.Duration { return s.DownAfterPlus(PromiseMargin) }

const (
	// MinTakeoverDelay is the shortest time that a singleton waits for a member that has failed while running it. It
	// applies with the default settings.
	MinTakeoverDelay = RedialTimeout + time.Second

	// PromiseMargin is how much longer a peer keeps a promise than its holder relies on it, so that the singleton's function
	// can return.
	PromiseMargin = time.Second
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

// A FailoverDelay says how long a failed member has to return with its state.
type FailoverDelay struct {
	Crash, Silence time.Duration
}

// DefaultFailoverDelay returns the delay of a map that doesn't set one.
func DefaultFailoverDelay() FailoverDelay {
	return FailoverDelay{Crash: 20 * time.Second, Silence: SilenceWait}
}

// For returns the delay that applies to a former member. If only older releases have seen the member fail, they have
// given up on it after the shorter delay.
func (d FailoverDelay) For(t Tombstone) time.Duration {
	if t.End == EndSilent {
		return d.Silence
	}
	return d.Crash
}

// Values summarizes what a node stores in its maps of package keyed, so that others know what is lost if it fails.
type Values struct {
	// Maps holds the names of the node's keyed maps that have no Save function, even the empty ones. It is empty unless
	// one of them may have values.
	Maps NameSet

	Discarded uint64  // how many values of keyed maps the node couldn't hand over when it began to leave
	LossyMaps NameSet // the names of the keyed maps whose values the node couldn't hand over
}

// Backups is what a node's keyed maps say about their backups, for the status and the doctor.
type Backups struct {
	Missing  uint64   // how many of the node's values lack a backup that they should have
	Restored []string // the failed instances whose values a backup has replaced, in each of this node's maps
}

// Holds reports whether the node may store values of keyed maps, which would be lost with it.
func (v Values) Holds() bool { return v.Maps != NameSet{} }

// LostValues reports whether the node has discarded values of keyed maps, because it couldn't hand them over.
func (v Values) LostValues() bool { return v.Discarded > 0 }

// A NameSet is a Bloom filter with one hash function and 256 bits. It summarizes the names of maps or singletons in a
// fixed size, so some names share a bit. The zero value is empty.
//
// After a crash, an unrelated map or singleton whose name shares a bit waits for the failed node too.
type NameSet [32]byte

// With returns the set with a name added.
func (s NameSet) With(name string) NameSet {
	bit := sha256.Sum256([]byte(name))[0]
	s[bit/8] |= 1 << (bit % 8)
	return s
}

// MayHave is true for each name that was added, and for those that share a bit with one.
func (s NameSet) MayHave(name string) bool { return s.With(name) == s }

// A MeshWork has the methods of a mesh that only the layers call.
type MeshWork interface {
	// AwaitMessages waits until the messages that have arrived so far are handled, along with those that this node
	// sends to itself meanwhile, or until ctx is done.
	AwaitMessages(ctx context.Context)
	// NoteRefusedChange reports that Do has failed because this node is stopping. If a handler is running, Close fails.
	NoteRefusedChange()
	// MaxMessage returns the size of the largest request that this node sends or receives, in bytes.
	MaxMessage() int
	// Reporters returns the instances of the peers that report a link with a member, sorted.
	Reporters(instance string) []string
	// SetHolds tells the peers whether a keyed map may have values here, so that they wait for this node if it fails.
	SetHolds(name string, holds bool)
	// AnnounceLoss tells the peers that this node is leaving, and has discarded values of a keyed map.
	AnnounceLoss(name string, values int)
	// LossesOfOtherMaps counts the members that have made that announcement only for maps that this node lacks.
	LossesOfOtherMaps() int64
	// ReportBackups sets the function that tells observers about the backups of keyed maps. It's called without a lock.
	ReportBackups(report func() Backups)
	// HandoffUnconfirmed reports whether this node has no values any more, but no peer has confirmed that it knows.
	HandoffUnconfirmed() bool
	// IsOtherService reports whether a connected peer has said that it runs another program, or has other discovery.
	IsOtherService(instance string) bool
}
