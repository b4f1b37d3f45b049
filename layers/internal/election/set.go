// Package election elects the node that runs each singleton, runs its function, and lets calls reach it.
//
// The decisions are pure: placement.go says where a singleton should run, and claim.go whether this node may start it.
// step.go carries them out, singleton.go calls the function, and a [Gate] admits the calls of package rpc. The promises
// that protect a majority are in the mesh; see transport/mesh/promises.go.
//
// A [Set] is a [members.Election], so the supervisor's loop drives it. Only Step starts a function, and all calls
// of a step come from one goroutine, so a function never starts before its claim was announced and confirmed.
//
// The mutexes are taken in this order: the manager's of package members, the set's, and then a gate's, an outer gate's
// before an inner one's.
package election

import (
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/members"
	"github.com/libcluster-go/cluster/transport"
)

// A Set has the singletons that this node offers. Only the manager calls the methods of [members.Election].
// The other methods may be called from any goroutine.
type Set struct {
	cfg     members.Loop
	syncs   sync.WaitGroup // counts the goroutine of a sync
	changed async.Signal   // is broadcast when a name may have become free, and when the node begins to stop
	closed  atomic.Bool    // the loop has ended
	gates   sync.Map       // the *Gate of each singleton that runs here, by name
	leaders leaders

	mu         sync.Mutex
	stopping   bool
	singletons []*singleton // sorted by name
	reserved   int          // the room for shards; see Reserve
	board      board
	links      []linkapi.Link // those of the latest step

	// mu guards these fields too. They confirm this node's claims.
	unconfirmed map[*singleton]int // the claims that need a sync, with their numbers
	syncing     bool
	syncEnded   confirmation // the result of the latest sync, until the next step begins
	synced      confirmation // the result of a sync, as the current step uses it

	// mu guards these fields too. With them, a stop notices lost links.
	peers []transport.Member // those that were last seen linked or being redialed, while a singleton runs here
	lost  []transport.Node   // the peers that were lost while this node stopped its singletons
}

// A confirmation is the result of a sync: this node's claims on singletons that were announced before it, and the peers
// that have answered, and so know of them.
type confirmation struct {
	claims   map[*singleton]int
	answered []string
}

// NewSet returns a set without singletons. The caller has the loop drive it.
func NewSet(loop members.Loop) *Set { return &Set{cfg: loop} }

// BeginStep takes the result of a sync. It comes before the snapshot, which then has what the sync has revealed.
func (set *Set) BeginStep() {
	set.mu.Lock()
	defer set.mu.Unlock()
	set.synced, set.syncEnded = set.syncEnded, confirmation{}
}

// Announced notes whether the transport has accepted the offers that Step has returned. If it hasn't, Run returns err
// for each singleton that is new.
func (set *Set) Announced(offers []linkapi.Offer, err error) {
	set.mu.Lock()
	defer set.mu.Unlock()
	for _, o := range offers {
		at, _ := set.findLocked(o.Name)
		switch s := set.singletons[at]; {
		case err == nil:
			s.announced = true
			if o.Stage == linkapi.Claiming && s.claimedAt.IsZero() {
				s.claimedAt = time.Now()
			}
		case !s.announced && !s.returned:
			set.singletons = slices.Delete(set.singletons, at, at+1)
			s.end <- err
			set.cfg.Wake() // the rest of the announcement may work without it
		}
	}
}

// Confirm starts a sync, which shows whether another node competes for the singletons that this node claims. Only one
// is in flight at a time.
func (set *Set) Confirm(ctx context.Context) {
	set.mu.Lock()
	defer set.mu.Unlock()
	if set.syncing || len(set.unconfirmed) == 0 {
		return
	}

	set.syncing = true
	claims := maps.Clone(set.unconfirmed)
	set.syncs.Go(func() {
		answered, err := set.cfg.Sync(ctx)
		if err != nil { // the transport is closed, so trying again at once wouldn't help
			claims = nil
			async.Sleep(ctx, time.Second)
		}

		set.mu.Lock()
		defer set.mu.Unlock()
		set.syncing, set.syncEnded = false, confirmation{claims, answered}
		set.cfg.Wake()
	})
}

// findLocked returns the index that a name has or would have.
func (set *Set) findLocked(name string) (at int, found bool) {
	return slices.BinarySearchFunc(set.singletons, name, func(s *singleton, name string) int {
		return strings.Compare(s.Name, name)
	})
}
