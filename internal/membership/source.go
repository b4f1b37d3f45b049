package membership

import (
	"slices"
	"time"

	"github.com/libcluster-go/cluster/strategy"
)

// Timing says how long a source's nodes outlast their listing.
type Timing struct {
	Grace   time.Duration // for a node that complete answers lack
	HintTTL time.Duration // for a hint that isn't repeated
}

// A Source is the combined result of one topology's answers.
type Source struct {
	name     string
	timing   Timing
	listings sortedMap[Node, listing]
	gone     []Node // named as gone since the last call of expire

	healthy   bool      // the latest answer that wasn't provisional had no error
	inherited bool      // the listings are those of a previous strategy, so none expires
	endsAt    time.Time // when the grace of a removed topology is over; zero if it isn't removed

	selfMissingSince time.Time // if it has dropped this node, when the grace for that began
	aloneSince       time.Time // since when it has led to no other node; zero if it leads to one
	alone            string    // the likely cause, set after aloneAfter
}

// A listing is what one source says about a name.
type listing struct {
	node    Node
	state   listingState
	keep    bool          // the node is neither dialled nor disconnected
	current bool          // the latest believed answer has it
	own     bool          // the present strategy has named it, not just a previous one
	since   time.Time     // since when answers have named it; zero while it is missing
	expires time.Time     // the end of the grace or hint TTL; zero if listed, or after a failure
	ttlLeft time.Duration // of a hint whose clock a failure has stopped
}

// NewSource returns a source that has not answered yet.
func NewSource(name string, t Timing) *Source { return &Source{name: name, timing: t} }

// Update takes an answer whose nodes are in canonical form.
func (s *Source) Update(now time.Time, a strategy.Answer) {
	named := map[Node]bool{}
	for _, n := range a.Keep {
		named[n] = true
		s.mention(now, n).keep = true
	}
	for _, n := range a.Nodes {
		named[n] = true
		s.mention(now, n).keep = false
	}

	s.listings.deleteFunc(func(l *listing) bool { return slices.Contains(a.Gone, l.node) })
	s.gone = append(s.gone, a.Gone...)

	switch {
	case a.Err != nil:
		s.stopClocks(now)
	case !a.Provisional:
		s.believe(now, named, a.Complete)
	}
}

// stopClocks keeps all listings until the next believed answer. A grace then starts from the
// beginning. A hint continues with the time that it had left, so that it expires even if the
// source fails now and then.
func (s *Source) stopClocks(now time.Time) {
	s.healthy = false
	for _, l := range s.listings.values {
		if !l.expires.IsZero() {
			l.ttlLeft = l.expires.Sub(now)
		}
		l.expires = time.Time{}
	}
}

// mention notes that an answer of any kind names a node, which makes it at least a hint.
func (s *Source) mention(now time.Time, n Node) *listing {
	l := s.listings.get(n)
	if l == nil {
		l = &listing{node: n, state: hinted}
		s.listings.add(n, l)
	}
	l.own = true
	if l.state != listed {
		s.markHinted(now, l)
	}
	return l
}

// believe draws the conclusions that only a final answer without an error allows.
func (s *Source) believe(now time.Time, named map[Node]bool, complete bool) {
	for _, l := range s.listings.values {
		wasCurrent := l.current
		l.current = named[l.node]

		switch {
		case complete && l.current:
			l.markListed()
		case complete:
			s.markMissing(now, l)
		case l.state == hinted && wasCurrent: // the TTL counts from the first answer that omits it
			s.markHinted(now, l)
		case l.state == hinted && l.expires.IsZero():
			l.expires = now.Add(l.ttlLeft)
		case l.state != hinted && s.inherited:
			s.markHinted(now, l) // this strategy may never send the complete answer that ends it
		}
	}
	s.healthy, s.inherited = true, false
}

func (l *listing) markListed() {
	move(&l.state, listed)
	l.expires = time.Time{}
}

func (s *Source) markHinted(now time.Time, l *listing) {
	move(&l.state, hinted)
	l.expires = now.Add(s.timing.HintTTL)
	if l.since.IsZero() {
		l.since = now
	}
}

// markMissing starts the grace period, unless it is running.
func (s *Source) markMissing(now time.Time, l *listing) {
	if l.state != missing || l.expires.IsZero() {
		l.expires = now.Add(s.timing.Grace)
	}
	move(&l.state, missing)
	l.current, l.since = false, time.Time{}
}

// Inherit hands the listings to another strategy. Their clocks keep running, so frequent
// reloads postpone nothing, but none expires before the new strategy has answered.
func (s *Source) Inherit(t Timing) {
	s.timing, s.inherited = t, true
	for _, l := range s.listings.values {
		l.own = false
	}
}

// Finish makes the strategy's own hints permanent, because it has nothing more to say.
func (s *Source) Finish() {
	for _, l := range s.listings.values {
		if l.state == hinted && l.own {
			l.markListed()
		}
	}
}

// Remove starts the grace period of every node, because the topology is gone.
func (s *Source) Remove(now time.Time) {
	s.healthy, s.inherited, s.endsAt = false, false, now.Add(s.timing.Grace)
	for _, l := range s.listings.values {
		s.markMissing(now, l)
	}
}

func (s *Source) isRemoved() bool { return !s.endsAt.IsZero() }

// expire ends the listings whose deadline has come, and returns the names that are dropped.
func (s *Source) expire(now time.Time, deadline func(*Source, *listing) time.Time) []Node {
	names := s.gone
	s.gone = nil
	s.listings.deleteFunc(func(l *listing) bool {
		over := isDue(now, deadline(s, l))
		if over && l.state == missing {
			names = append(names, l.node)
		}
		return over
	})
	return names
}

// List is [Table.Step] for a source without a transport. It returns the sorted nodes, and when
// to call it again; zero means after the next answer. A kept node is included only if it is in
// before, the previous result.
func (s *Source) List(now time.Time, before []Node) (nodes []Node, next time.Time) {
	// Without links, only the latest answer shows that a hint is alive.
	deadline := func(_ *Source, l *listing) time.Time {
		if l.current {
			return time.Time{}
		}
		return l.expires
	}
	s.expire(now, deadline)

	for _, l := range s.listings.values {
		next = earlier(next, deadline(s, l))
		if !l.keep || slices.Contains(before, l.node) {
			nodes = append(nodes, l.node)
		}
	}
	return nodes, next
}
