package cluster

import (
	"errors"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

const (
	// settleTime is how long a link must last for its node to be dialled again at once
	// after the loss, and how long the effect of a Disconnect may take.
	settleTime = time.Second
	// reportedBackoff is the longest wait before a node is dialled again that peers
	// report as alive.
	reportedBackoff = 2 * time.Second
)

// An outcome is how a call of Connect ended.
type outcome struct {
	err        error
	text       string // of err
	advice     string // what err means
	self       bool   // the name leads to this node
	partial    bool   // some of the nodes that the name stands for are linked
	unwanted   bool   // the other node refuses the link
	unresolved bool   // the name could not be resolved
}

// outcomeOf classifies an error. That runs the error's own methods, so it must not happen
// under a lock.
func outcomeOf(err error) outcome {
	return outcome{
		err: err, text: text(err), advice: mesh.Advice(err),
		self: errors.Is(err, transport.ErrSelf), partial: errors.Is(err, transport.ErrPartial),
		unwanted: errors.Is(err, transport.ErrUnwanted), unresolved: errors.Is(err, transport.ErrUnresolved),
	}
}

// observe compares the links with those of the last step.
func (m *members) observe(now time.Time, v view) {
	current := make(map[Node]bool, len(v.links))
	for _, l := range v.links {
		current[l.Node] = true
		old := m.links[l.Node]
		if old != nil && (old.Instance != l.Instance || l.Instance != "" && !old.Since.Equal(l.Since)) { // it is another link
			m.lost(now, old, ErrLost)
			old = nil
		}
		if old == nil {
			old = &link{}
			m.links[l.Node] = old
		}
		old.Link = l
		for _, n := range names(l) {
			if !slices.Contains(old.names, n) {
				old.names = append(old.names, n)
			}
		}
	}
	for n, l := range m.links {
		if current[n] {
			continue
		}
		moved := l.Instance != "" && slices.ContainsFunc(v.links, func(other transport.Link) bool { return other.Instance == l.Instance })
		switch {
		case m.isDropped(l.Link):
			m.lost(now, l, ErrRemoved)
		case moved:
			m.lost(now, l, ErrMoved)
		default:
			m.lost(now, l, ErrLost)
		}
		delete(m.links, n)
	}
	m.observeMembers(now)
}

// lost publishes the end of a link. A name that it shared with others is due as well.
func (m *members) lost(now time.Time, l *link, cause error) {
	for _, n := range names(l.Link) {
		if x := m.nodes[n]; x != nil && now.Sub(l.Since) >= settleTime {
			x.next = now
		}
	}
	m.events = append(m.events, NodeDisconnected{Node: l.Node, Topology: l.topology, Cause: cause, Duration: now.Sub(l.Since)})
}

// observeMembers finds out which names are linked. One that has just lost its link is
// due immediately if the link lasted for settleTime, and after a backoff otherwise.
func (m *members) observeMembers(now time.Time) {
	m.linked, m.ownNames = make(map[Node]bool, len(m.links)), make(map[Node]bool, len(m.links))
	for _, l := range m.links {
		m.ownNames[l.Node], m.ownNames[Node(l.Node.Addr())] = true, true
		for _, n := range names(l.Link) {
			m.linked[n] = true
		}
	}
	for n, x := range m.nodes {
		before := x.linked
		x.linked, x.ownName = m.linked[n], m.ownNames[n]
		switch {
		case x.linked == before:
			continue
		case x.linked:
			x.failures, x.next = 0, now.Add(settleTime)
		case now.Sub(x.since) < settleTime:
			x.next = now.Add(x.backoff())
		default:
			x.failures, x.flaps, x.next = 0, 0, now
			x.last.text, x.last.advice = "", "" // that error is older than the lost link
		}
		x.since = now
	}
}

// connectEnded takes the end of a call of Connect.
func (m *members) connectEnded(now time.Time, n Node, end outcome) {
	x := m.nodes[n]
	x.dialing, x.last = false, end
	if !end.unresolved {
		x.resolved = x.began
	}
	if end.err == nil && (!x.linked || now.Sub(x.since) < settleTime) {
		x.flaps++ // until its link has lasted
	}
	switch {
	case end.self || end.err == nil && x.linked:
		x.failures, x.next = 0, now.Add(max(settleTime, min(now.Sub(x.since), recheckInterval)))
	case end.err == nil: // the link is lost already, unless the step that follows sees it
		x.next = now.Add(x.backoff())
	default:
		x.failures++
		x.next = now.Add(x.backoff())
		if !x.linked && !end.partial {
			m.events = append(m.events, ConnectFailed{Node: n, Topology: x.topology, Attempt: x.failures, Err: end.err})
		}
	}
}

// backoff returns how long to wait after the latest failure.
func (x *member) backoff() time.Duration {
	switch {
	case x.last.unwanted:
		return backoffMax
	case x.reported != "":
		return min(backoff(x.failures+x.flaps), reportedBackoff)
	default:
		return backoff(x.failures + x.flaps)
	}
}

// disconnectEnded takes the end of a call of Disconnect.
func (m *members) disconnectEnded(now time.Time, n Node, err error) {
	l := m.links[n]
	if l == nil {
		return // the link has gone
	}
	l.disconnecting = false
	l.next = now.Add(settleTime) // the next step should see the end of the link
	if err != nil {
		l.failures++
		l.next = now.Add(backoff(l.failures))
		m.events = append(m.events, DisconnectFailed{Node: n, Topology: l.topology, Attempt: l.failures, Err: err})
	}
}
