package membership

import (
	"time"

	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/transport"
)

// Node is a name in canonical form.
type Node = transport.Node

// Config sets up a [Table].
type Config struct {
	// Transport is copied into events. The table never calls it.
	Transport transport.Transport
	// HasReports says whether the transport's peers report their links.
	HasReports bool
	// Timing applies to peers that no source lists.
	Timing Timing
	// ConnectTimeout is the time for a Connect, unless the previous one was slow.
	ConnectTimeout time.Duration
	// Random returns a number from 0 to 1.
	Random func() float64
	// WantedElsewhere reports whether another table, which may share this one's
	// connections, lists a node.
	WantedElsewhere func(Node) bool
}

// A Table holds the sources, targets and peers of one transport.
type Table struct {
	cfg     Config
	sources []*Source
	targets sortedMap[Node, target]
	peers   sortedMap[string, peer]

	drops         []drop          // not yet applied, or waiting for the end of a dial
	disconnecting map[string]bool // the addresses for which Disconnect is under way

	// These belong to the latest step.
	now      time.Time
	self     Node
	listedAt map[string]*target // the listed targets by address
	actions  Actions
}

// A View is what the transport shows at one moment. The calls in it must have returned before
// Links was read. The order of Links and Reported doesn't matter.
type View struct {
	Self     Node
	Links    []transport.Link
	Reported []transport.Link
	Departed map[Node]bool // of the links that have ended, those that did so on purpose

	RemovedBy map[string][]string // see transport.RemovalReporter

	Connects    []Result
	Disconnects []Result
}

// A Result is how a call of Connect or Disconnect ended. The caller examines the error, because
// its methods are user code.
type Result struct {
	Node   Node
	Err    error
	Text   string // of Err
	Advice string // what Err usually means

	// Which errors of package transport Err wraps.
	Self, Partial, Unwanted, Unresolved bool
}

// Actions are what a step asks for. Each call counts as under way until a [View] has its result.
type Actions struct {
	Cancel      []Node // calls of Connect to cancel, before any new one begins
	Connect     []Dial
	Disconnect  []Node
	Removed     []transport.Link // to be told to the peers, before any Disconnect
	Events      []status.Event
	Alone       []Alone                // to be logged
	Unreachable []status.ConnectFailed // to be logged
	Next        time.Time              // when to step again; zero means when something happens
}

// A Dial is a call of Connect.
type Dial struct {
	Node    Node
	Timeout time.Duration
}

// New returns an empty table.
func New(cfg Config) *Table {
	return &Table{cfg: cfg, disconnecting: map[string]bool{}, listedAt: map[string]*target{}}
}

// Add adds a source. It stays until the grace period after its Remove is over.
func (t *Table) Add(now time.Time, s *Source) {
	if len(t.sources) == 0 { // this node joins again, perhaps through a single seed
		for _, p := range t.peers.values {
			p.welcome(now)
		}
	}
	t.sources = append(t.sources, s)
}

// Step compares what is wanted with what is linked.
func (t *Table) Step(now time.Time, v View) Actions {
	t.now, t.self, t.actions = now, v.Self, Actions{}

	// The facts: which peers there are, and what the sources list.
	t.observeLinks(v.Links, v.Departed)
	t.observeReports(v.Reported)
	t.expireListings()
	t.listTargets()
	t.noteAliases()

	// Which peers are welcome. That needs all listings, because any of them overrules a drop.
	t.applyDrops()
	t.endSources()
	t.adoptRemovals(v.RemovedBy)
	t.welcomeListed()
	t.forgetPeers()

	// The welcome peers become targets too. Whether a dial was a success depends on the links,
	// so targets are matched with those before the results are taken.
	t.addPeerTargets()
	t.matchTargets()
	for _, r := range v.Connects {
		t.connectEnded(r)
	}
	for _, r := range v.Disconnects {
		t.disconnectEnded(r)
	}
	t.targets.deleteFunc(func(x *target) bool { return !x.needed() })

	// What to do. Disconnects come first, because their addresses must not be dialled.
	t.disconnectDropped()
	t.shareRemovals()
	t.identifyPeers()
	t.dialTargets()
	t.checkAlone()
	t.scheduleExpiry()
	return t.actions
}

// expireListings ends the listings whose time is over, and queues the dropped names.
func (t *Table) expireListings() {
	for _, s := range t.sources {
		for _, n := range s.expire(t.now, t.deadline) {
			t.drops = append(t.drops, drop{n, reason{grace: s.timing.Grace, byAnswer: !s.isRemoved()}})
			if t.isSelf(n) {
				s.selfMissingSince = t.now.Add(-s.timing.Grace)
			}
		}
	}
}

// deadline returns when a listing expires; zero means never. A hint lasts while it is linked,
// and for the hint TTL after that.
func (t *Table) deadline(s *Source, l *listing) time.Time {
	x := t.targets.get(l.node)
	switch {
	case s.inherited || l.expires.IsZero():
		return time.Time{}
	case l.state == missing || x == nil:
		return l.expires
	case x.route != noRoute:
		return time.Time{}
	default:
		return later(l.expires, x.since.Add(s.timing.HintTTL))
	}
}

// scheduleExpiry asks for a step when the next listing or source ends. It also asks for one when
// the newest link is ConnectTimeout old. That step wakes the callers that wait for the peer's first
// report.
func (t *Table) scheduleExpiry() {
	var newest time.Time
	for _, p := range t.peers.values {
		newest = later(newest, p.linkedAt)
	}
	t.stepAt(newest.Add(t.cfg.ConnectTimeout))

	for _, s := range t.sources {
		t.stepAt(s.endsAt)
		for _, l := range s.listings.values {
			t.stepAt(t.deadline(s, l))
		}
	}
}

// stepAt asks for a step at a time, unless that is zero or has come.
func (t *Table) stepAt(at time.Time) {
	if at.After(t.now) {
		t.actions.Next = earlier(t.actions.Next, at)
	}
}

func (t *Table) emit(e status.Event) { t.actions.Events = append(t.actions.Events, e) }

// isDue reports whether a deadline has come. Zero means never.
func isDue(now, deadline time.Time) bool { return !deadline.IsZero() && !deadline.After(now) }

// earlier returns the earlier of two deadlines. Zero means never.
func earlier(a, b time.Time) time.Time {
	if a.IsZero() || isDue(a, b) {
		return b
	}
	return a
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}
