// Package members computes a cluster's members and the owners of keys, and decides whether this node
// is ready and which singletons it runs.
//
// The decisions are pure: a [View] has the members and owners (view.go, owner.go), ready.go decides
// this node's state, and claim.go who runs a singleton. A [Tracker] is the loop around them, and the
// only caller of the transport's Announce.
package members

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/internal/async/signal"
	"github.com/libcluster-go/cluster/internal/async/timing"
	"github.com/libcluster-go/cluster/internal/plan"
	"github.com/libcluster-go/cluster/transport"
)

// Transport is the part of a transport.Transport that a tracker uses.
type Transport interface {
	Snapshot() transport.Snapshot
	Announce(transport.Announcement) error
	Sync(context.Context) (answered []string, err error)
}

// Config connects a Tracker with its supervisor.
type Config struct {
	Transport Transport
	// Roles are sorted.
	Roles []string
	// Leave ends the links of a removed node.
	Leave func()
	// Log must not block.
	Log *slog.Logger
}

// A Tracker is one node's part in the membership. Its methods may be called from any goroutine.
type Tracker struct {
	cfg     Config
	wake    chan struct{}  // asks for a step
	stepped signal.Signal  // rung after each step
	helpers sync.WaitGroup // the goroutines of the loop
	done    atomic.Bool    // Run has returned

	changes atomic.Uint64 // counts what may have changed the members
	cached  atomic.Pointer[cachedView]

	mu              sync.Mutex
	conditions      conditions
	readiness       Readiness
	refuseLinks     bool
	singletons      []*singleton // sorted by name
	syncing         bool
	syncEnded       confirmation     // for the next step
	lost            []transport.Node // peers that were lost while this node stopped its singletons
	begun, finished uint64           // steps

	// Only the loop uses these.
	announced     transport.Announcement
	announceErr   error
	identity      string
	peers         []transport.Member // linked or being redialled
	synced        confirmation       // for this step
	unconfirmed   map[*singleton]int // the claims of this step that need a sync
	cancelLeaving context.CancelFunc // nil unless this node is removed

	halfConnected, slowJoin, stuckJoin timer
}

type cachedView struct {
	*View

	changes uint64
}

// New announces that this node is joining, and returns its tracker. The caller calls Run. The error
// is that of a transport that refuses the roles.
func New(c Config) (*Tracker, error) {
	t := &Tracker{cfg: c, wake: make(chan struct{}, 1)}
	t.conditions.Joining = "the supervisor has not started"
	t.readiness = t.conditions.readiness()
	t.announced = transport.Announcement{State: t.readiness.State, Reason: t.readiness.Reason, Roles: c.Roles}

	if err := c.Transport.Announce(t.announced); err != nil && len(c.Roles) > 0 {
		return nil, err
	}
	return t, nil
}

func (t *Tracker) wakeUp() {
	select {
	case t.wake <- struct{}{}:
	default:
	}
}

// change calls f under the lock, and asks for a step.
func (t *Tracker) change(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f()
	t.wakeUp()
}

// apply is like change, but waits until the result has been announced, ctx is done or Run has returned.
func (t *Tracker) apply(ctx context.Context, f func()) {
	var before uint64
	t.change(func() {
		f()
		before = t.begun
	})

	t.await(ctx, func() bool {
		t.mu.Lock()
		defer t.mu.Unlock()
		return t.finished > before
	})
}

// await calls met after each step. It reports false if ctx is done or Run returns before met is true.
func (t *Tracker) await(ctx context.Context, met func() bool) bool {
	for {
		stepped := t.stepped.Wait()
		if met() {
			return true
		}
		if t.done.Load() {
			return false
		}

		select {
		case <-stepped:
		case <-ctx.Done():
			return false
		}
	}
}

// Stepped returns a channel that is closed when the members or this node's state may have changed.
func (t *Tracker) Stepped() <-chan struct{} { return t.stepped.Wait() }

// TransportChanged makes the next call of View ask the transport. It never blocks.
func (t *Tracker) TransportChanged() { t.changes.Add(1) }

// SetStanding receives the result of each step of the plan. Such a step follows each change of the
// transport. When a removal ends, SetStanding waits until the transport accepts links again.
func (t *Tracker) SetStanding(s plan.Standing) {
	var refusing bool
	t.change(func() { t.conditions.Standing, refusing = s, t.refuseLinks })

	if refusing && s.RemovedBy == "" {
		t.apply(context.Background(), func() { t.refuseLinks = false })
	}
}

// CatchUp waits until all earlier calls have taken effect, or ctx is done.
func (t *Tracker) CatchUp(ctx context.Context) { t.apply(ctx, func() {}) }

// SetReady notes whether the program wants work.
func (t *Tracker) SetReady(ready bool) {
	t.apply(context.Background(), func() { t.conditions.heldBack = !ready })
}

// Readiness returns this node's state.
func (t *Tracker) Readiness() Readiness {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.readiness
}

// View returns the current members. It returns the same view, and allocates nothing, until they change.
func (t *Tracker) View() *View {
	changes, cached := t.changes.Load(), t.cached.Load()
	if cached != nil && cached.changes == changes && !t.done.Load() {
		return cached.View
	}

	// Calls may overlap, so an older view may replace a newer one. The next call then replaces that.
	var previous *View
	if cached != nil {
		previous = cached.View
	}
	view := nextView(previous, t.membersOf(t.cfg.Transport.Snapshot()))
	t.cached.Store(&cachedView{view, changes})
	return view
}

// membersOf returns the members in a snapshot. If the transport carries no announcements, every linked
// node counts as ready. The identities are then derived from the names, which all nodes know.
func (t *Tracker) membersOf(s transport.Snapshot) []transport.Member {
	all := make([]transport.Member, 0, max(len(s.Records), len(s.Links)+1))
	for _, r := range s.Records {
		all = append(all, r.Member)
	}
	if s.Records != nil {
		return all
	}

	for _, l := range s.Links {
		all = append(all, transport.Member{Node: l.Node, Instance: l.Instance, State: transport.Ready, Linked: true})
	}
	own := t.Readiness()
	return append(all, transport.Member{Node: s.Self, State: own.State, Reason: own.Reason, Self: true, Linked: true})
}

// Run is the loop. When ctx is done, it announces that this node is stopping, and waits for the
// singletons. Its error names those that haven't returned in time.
func (t *Tracker) Run(ctx context.Context) error {
	loopCtx, stop := context.WithCancel(context.WithoutCancel(ctx))

	var err error
	t.helpers.Go(func() {
		defer stop()
		<-ctx.Done()
		err = t.stop()
	})

	for loopCtx.Err() == nil {
		var due <-chan time.Time
		if next := t.step(loopCtx); !next.IsZero() {
			due = timing.Due(time.Until(next))
		}

		// A step looks at every singleton, so with many of them, changes have to share a step.
		timing.Sleep(loopCtx, time.Duration(len(t.announced.Offers)/singletonsPerMillisecond)*time.Millisecond)

		select {
		case <-t.wake:
		case <-due:
		case <-loopCtx.Done():
		}
	}

	t.helpers.Wait()
	t.change(t.abandon)
	t.stepped.Ring()
	return err
}

// abandon runs when the loop has ended. It lets each remaining call of RunSingleton return once its
// function has returned.
func (t *Tracker) abandon() {
	t.done.Store(true)
	for _, s := range t.singletons {
		s.release()
	}
}

// step decides and announces. It returns when to step again; zero means when something happens.
func (t *Tracker) step(ctx context.Context) time.Time {
	// The result of a sync is taken first, so that the snapshot has what the sync has revealed.
	t.mu.Lock()
	t.begun++
	t.synced, t.syncEnded = t.syncEnded, confirmation{}
	t.mu.Unlock()

	snapshot := t.cfg.Transport.Snapshot()
	c := &clock{now: time.Now()}
	next, readiness := t.decide(ctx, c, snapshot)

	// A transport that carries no announcements is called only if there are offers, so that it can refuse
	// them.
	needed := snapshot.Records != nil || len(next.Offers) > 0
	if needed && (t.announceErr != nil || !sameAnnouncement(next, t.announced)) {
		t.announce(next)
	}

	t.mu.Lock()
	t.logReadiness(c, t.readiness, readiness)
	t.readiness, t.finished = readiness, t.begun
	if t.announceErr == nil {
		t.confirm(ctx)
	}
	t.mu.Unlock()

	if snapshot.Records == nil {
		t.changes.Add(1) // this node's state isn't in the snapshot
	}
	t.stepped.Ring()
	return c.next
}

// decide returns what this node should announce.
func (t *Tracker) decide(ctx context.Context, c *clock, s transport.Snapshot) (transport.Announcement, Readiness) {
	t.mu.Lock()
	defer t.mu.Unlock()

	// A transport that is closed says so in this node's record. Its peers then take over the singletons.
	if slices.ContainsFunc(s.Records, func(r transport.Record) bool { return r.Self && r.State == transport.Stopping }) {
		t.conditions.stopping = true
	}

	t.conditions.wasReady = t.readiness.State == transport.Ready
	t.conditions.reach, t.conditions.downAfter = reachOf(s), s.DownAfter
	t.halfConnected.lasts(c, t.conditions.reach.lessThanHalf(), s.DownAfter)
	t.conditions.halfConnected = c.now.Sub(t.halfConnected.since)
	readiness := t.conditions.readiness()

	ready := readiness.State == transport.Ready
	if ready && t.identity == "" {
		t.identity = chooseIdentity(s)
	}

	t.noteLostPeers(s)
	t.followRemoval(ctx)
	t.unconfirmed = map[*singleton]int{}
	return transport.Announcement{
		State: readiness.State, Reason: readiness.Reason, Identity: t.identity, Roles: t.cfg.Roles,
		Offers:   t.stepSingletons(c, s, ready),
		Unlisted: t.conditions.Unlisted, RefuseLinks: t.refuseLinks,
	}, readiness
}

// announce calls the transport.
func (t *Tracker) announce(a transport.Announcement) {
	err := t.cfg.Transport.Announce(a)
	refusesOffers := len(a.Offers) > 0 && errors.Is(err, errors.ErrUnsupported)

	// A program may close its transport before it stops the supervisor.
	if err != nil && t.announceErr == nil && !refusesOffers && a.State != transport.Stopping {
		t.cfg.Log.Warn("can't announce this node's state", "state", a.State, "error", err)
	}
	t.announced, t.announceErr = a, err
	t.changes.Add(1)

	t.mu.Lock()
	defer t.mu.Unlock()
	if err != nil {
		t.refuseNewOffers(a.Offers, err)
		return
	}
	for _, o := range a.Offers {
		at, _ := t.findSingleton(o.Name)
		t.singletons[at].announced = true
	}
}

func sameAnnouncement(a, b transport.Announcement) bool {
	return a.State == b.State && a.Reason == b.Reason && a.Identity == b.Identity && a.RefuseLinks == b.RefuseLinks &&
		slices.Equal(a.Offers, b.Offers) && slices.Equal(a.Unlisted, b.Unlisted)
}
