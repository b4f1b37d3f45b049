// Package members computes a cluster's members, which of them owns a key, and where a
// singleton runs.
//
// A [View] is pure. A [Tracker] makes views from what a transport knows, but only on demand,
// and announces this node's state and claims through that transport.
package members

import (
	"context"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/libcluster-go/cluster/internal/signal"
	"github.com/libcluster-go/cluster/transport"
)

// Config connects a Tracker with its supervisor.
type Config struct {
	// Transports returns the transports in use. New chooses the first Announcer among them to carry
	// the members. If there is none, the members are the linked nodes of all transports.
	Transports func() []transport.Transport
	// Default is used while no topology has a transport. It may be nil.
	Default transport.Transport
	// LinksChanged is rung when the links of those transports change.
	LinksChanged *signal.Signal
	// ManualReady keeps the node joining until MarkReady is called.
	ManualReady bool
	// Log must not block.
	Log *slog.Logger
}

func (c Config) transportsOrDefault() []transport.Transport {
	inUse := c.Transports()
	if len(inUse) == 0 && c.Default != nil {
		return []transport.Transport{c.Default}
	}
	return inUse
}

// A Tracker is one node's part in the membership. Its methods may be called from any goroutine.
type Tracker struct {
	transports func() []transport.Transport
	carrier    transport.Transport // the transport that carries the members; nil if none does
	announcer  transport.Announcer
	log        *slog.Logger

	// Both channels get a token when the transport changes. Run waits for one, and readers
	// poll the other, so that they never lag behind the transport.
	wake, dirty <-chan struct{}
	changed     *signal.Signal
	latest      atomic.Pointer[snapshot]
	stopped     <-chan struct{} // closed when the supervisor stops
	left        atomic.Bool     // Run has returned
	unsubscribe context.CancelFunc

	checkClaims func() error // probeClaims, called once

	joined    atomic.Bool
	permitted atomic.Bool // the program lets the node become ready

	mu         sync.Mutex // also keeps calls of Announce in order
	announced  transport.Announcement
	singletons map[string]bool // the keys of the calls of RunSingleton
}

// A snapshot is the transport's membership at one moment.
type snapshot struct {
	*View
	claims []transport.Claim // of the other members
	stale  <-chan struct{}   // closed once something may have changed
}

// New returns the tracker of a node that is joining, and that stops when ctx is done. The caller
// calls Run.
func New(ctx context.Context, c Config) *Tracker {
	t := &Tracker{
		transports: c.Transports, announcer: &linksOnly{transports: c.transportsOrDefault}, changed: c.LinksChanged,
		log: c.Log, stopped: ctx.Done(), singletons: map[string]bool{},
	}
	t.permitted.Store(!c.ManualReady)
	t.checkClaims = sync.OnceValue(t.probeClaims)

	// A singleton may still look at the members while it stops.
	ctx, t.unsubscribe = context.WithCancel(context.WithoutCancel(ctx))
	for _, candidate := range c.transportsOrDefault() {
		if announcer, ok := candidate.(transport.Announcer); ok {
			t.carrier, t.announcer, t.changed = candidate, announcer, new(signal.Signal)
			t.wake, t.dirty = candidate.Changed(ctx), candidate.Changed(ctx)
			break
		}
	}

	t.setState(transport.NotReady) // an earlier supervisor may have used the transport
	return t
}

// Run follows the transport until the node stops. Then it announces that, and waits for the
// singletons. Its error names those that haven't returned in time.
func (t *Tracker) Run() error {
	defer t.unsubscribe()
	defer t.left.Store(true)

	for {
		select {
		case <-t.wake:
			t.changed.Ring()
		case <-t.stopped:
			return t.leave()
		}
	}
}

// IsRelevant reports whether the sources of a transport can make this node ready. While the carrier
// is in use, only the carrier's sources can.
func (t *Tracker) IsRelevant(candidate transport.Transport) bool {
	return t.carrier == nil || t.carrier == candidate || t.carrierReplaced()
}

// TransportsChanged notes that Apply may have changed the transports in use.
func (t *Tracker) TransportsChanged() { t.changed.Ring() }

// carrierReplaced reports whether the cluster has moved to a transport that New didn't choose.
// This node's state and claims don't reach the other nodes then.
func (t *Tracker) carrierReplaced() bool {
	inUse := t.transports()
	if t.carrier != nil {
		return len(inUse) > 0 && !slices.Contains(inUse, t.carrier)
	}
	return slices.ContainsFunc(inUse, func(candidate transport.Transport) bool {
		_, announces := candidate.(transport.Announcer)
		return announces
	})
}

// View returns the current members. It allocates only if something has changed.
func (t *Tracker) View() *View { return t.current().View }

func (t *Tracker) current() *snapshot {
	if received(t.dirty) {
		t.changed.Ring()
	}

	// After Run, nothing marks a snapshot as stale.
	if s := t.latest.Load(); s != nil && !received(s.stale) && !t.left.Load() {
		return s
	}
	return t.refresh()
}

// refresh takes a new snapshot from the transport. Calls may overlap, so an older snapshot may
// replace a newer one. It is then already marked as stale.
func (t *Tracker) refresh() *snapshot {
	stale := t.changed.Wait()
	all, claims := t.announcer.Members()

	s := &snapshot{NewView(all), claims, stale}
	if t.carrierReplaced() {
		s.err = errCarrierReplaced
	}
	t.latest.Store(s)
	return s
}

// received does a non-blocking receive, and reports whether it succeeded.
func received(ch <-chan struct{}) bool {
	select {
	case <-ch:
		return true
	default:
		return false
	}
}

// await returns the first snapshot for which done returns true. It returns nil if ctx is done or
// the node stops first.
func (t *Tracker) await(ctx context.Context, done func(*snapshot) bool) *snapshot {
	for ctx.Err() == nil && !received(t.stopped) {
		s := t.current()
		if done(s) {
			return s
		}

		select {
		case <-s.stale:
		case <-ctx.Done():
		case <-t.stopped:
		}
	}
	return nil
}

// Next waits for a view that differs from last, which may be nil. It returns nil if ctx is done
// or the node stops first.
func (t *Tracker) Next(ctx context.Context, last *View) *View {
	s := t.await(ctx, func(s *snapshot) bool { return !s.equal(last) })
	if s == nil {
		return nil
	}
	return s.View
}
