package plan

import (
	"slices"
	"time"

	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/transport"
)

// Node is a name in canonical form.
type Node = transport.Node

// Config sets up a [Table].
type Config struct {
	// Pool is the topology whose three functions are the transport. It is empty for the
	// supervisor's transport.
	Pool string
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
	cfg      Config
	sources  []*Source
	targets  sortedMap[Node, target]
	peers    sortedMap[string, peer]
	unwanted sortedMap[Node, disconnect]
	phase    phase
	remover  string // the topology that has removed this node

	warnings      int // of unreachable nodes
	warningsSince time.Time
	hadPeer       bool // there has been a link

	// These belong to the latest step.
	now       time.Time
	self      Node
	announces bool               // the transport carries announcements
	ready     bool               // this node has announced that it is ready
	listedAt  map[string]*target // the listed targets by address
	actions   Actions
}

// A View is the input of a step. The calls in it must have returned before the snapshot was taken.
type View struct {
	transport.Snapshot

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

	// These say whether Err wraps transport.ErrSelf, ErrPartial or ErrUnwanted, or errors.ErrUnsupported.
	Self, Partial, Unwanted, Unsupported bool
	// Refusals counts the nodes behind the name with which authentication has failed.
	Refusals int
}

// Actions are what a step asks for. Each call counts as under way until a [View] has its result.
type Actions struct {
	Standing   Standing // to be announced before any call
	Connect    []Dial
	Disconnect []Node
	Events     []status.Event
	Next       time.Time // when to step again; zero means when something happens

	// These are to be logged.
	Alone           []Alone
	Unreachable     []status.ConnectFailed
	MoreUnreachable bool // further ones aren't logged for a while
	Staying         []status.Dropped
}

// A Dial is a call of Connect.
type Dial struct {
	Node    Node
	Timeout time.Duration
}

// New returns an empty table.
func New(cfg Config) *Table { return &Table{cfg: cfg, listedAt: map[string]*target{}} }

// Add adds a source. It stays until it is removed and has no listings left.
func (t *Table) Add(s *Source) { t.sources = append(t.sources, s) }

// Step compares what is wanted with what is linked.
func (t *Table) Step(now time.Time, v View) Actions {
	t.now, t.self, t.announces, t.actions = now, v.Self, v.Records != nil, Actions{}

	// The facts: which peers there are, and what the sources list.
	t.observeLinks(v.Links, v.Ended)
	t.observeRecords(v.Records)
	t.expireListings()
	t.listTargets()
	t.listPeers()
	t.forgetPeers()

	// The peers become targets too. A dial has succeeded only if there is a link, so the targets are
	// matched with the links before the results are examined.
	t.addPeerTargets()
	t.matchTargets()
	for _, r := range v.Connects {
		t.connectEnded(r)
	}
	for _, r := range v.Disconnects {
		t.disconnectEnded(r)
	}
	t.targets.deleteFunc(func(x *target) bool { return !x.needed() })

	// What to do. Disconnects come before dials, because their addresses must not be dialled.
	t.updateStanding()
	t.disconnectUnwanted()
	t.identifyPeers()
	t.dialTargets()
	t.checkAlone()
	t.checkStaying()
	t.scheduleExpiry()
	return t.actions
}

// expireListings ends the listings whose time is over, and the sources that are done.
func (t *Table) expireListings() {
	for _, s := range t.sources {
		if t.announces && s.removed {
			continue // removing a topology drops nobody
		}
		for _, l := range s.expire(t.now, t.deadline) {
			t.listingEnded(s, l)
		}
	}
	t.sources = slices.DeleteFunc(t.sources, func(s *Source) bool {
		return s.removed && (t.announces || len(s.listings.values) == 0)
	})
}

// listingEnded handles a name that was dropped, or a hint that has expired.
func (t *Table) listingEnded(s *Source, l *listing) {
	if !t.announces {
		t.disconnectName(s.name, l.node)
	}
	if l.state != missing {
		return
	}

	if t.standsForSelf(l.node) && !s.readyOnly {
		s.droppedSelf = l.node
	}
	for _, p := range t.peers.values {
		if t.standsFor(l.node, p) {
			p.drop(t.now, s.name)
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

// scheduleExpiry asks for a step when the next listing ends.
func (t *Table) scheduleExpiry() {
	for _, s := range t.sources {
		for _, l := range s.listings.values {
			t.stepAt(t.deadline(s, l))
		}
	}
}

// stepAt asks for a step at a time, unless the time is zero or has passed.
func (t *Table) stepAt(at time.Time) {
	if at.After(t.now) {
		t.actions.Next = earlier(t.actions.Next, at)
	}
}

// await reports whether a time is in the future. If so, it asks for a step at that time.
func (t *Table) await(at time.Time) bool {
	t.stepAt(at)
	return at.After(t.now)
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
