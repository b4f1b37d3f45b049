package reconcile

import (
	"cmp"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/calls"
	"github.com/libcluster-go/cluster/internal/membership"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/transport"
)

// Links returns the current links of all transports, sorted by node.
func (s *Set) Links() []transport.Link {
	links := []transport.Link{}
	for _, t := range s.Transports() {
		links = append(links, t.Links()...)
	}
	slices.SortStableFunc(links, func(a, b transport.Link) int { return cmp.Compare(a.Node, b.Node) })
	return links
}

// Describe fills in the parts of a status that belong to no topology.
func (s *Set) Describe(st *status.Status) {
	st.Traffic = totalTraffic(s.Transports())
	st.Links = s.Links()

	compared, agreed := false, true
	for _, r := range s.current() {
		a := agreement(r.transport)
		_, compares := r.transport.(transport.AgreementReporter)
		compared = compared || compares
		agreed = agreed && a.Agreed
		st.Apart = append(st.Apart, a.Apart...)
		st.Diverged = st.Diverged || a.Diverged
		st.Self = cmp.Or(st.Self, r.transport.Self())

		s.mu.Lock()
		unlisted := r.table.Unlisted()
		st.Dropped = append(st.Dropped, r.table.Dropped()...)
		s.mu.Unlock()

		r.correctAfterStop(unlisted)
		st.Reported = append(st.Reported, unlisted...)
	}
	st.Agreed = compared && agreed
}

// Describe fills in what is known about the source's nodes.
func (s *Source) Describe(st *status.Topology) {
	r := s.reconciler
	r.set.mu.Lock()
	r.table.Describe(s.listings, st)
	r.set.mu.Unlock()

	r.correctAfterStop(st.Nodes)
	if p, ok := r.transport.(transport.Poller); ok {
		st.ListError = calls.Text(p.PollError())
	}
}

// correctAfterStop asks the transport which nodes are linked if the table no longer follows it.
func (r *reconciler) correctAfterStop(nodes []status.Node) {
	if r.set.ctx.Err() == nil {
		return
	}

	links := r.transport.Links()
	for i, n := range nodes {
		nodes[i].Linked = slices.ContainsFunc(links, func(l transport.Link) bool { return l.HasName(n.Node) })
	}
}

// agreement returns what a transport knows about the agreement of its nodes. One that doesn't
// compare them agrees.
func agreement(t transport.Transport) transport.Agreement {
	if reporter, ok := t.(transport.AgreementReporter); ok {
		return reporter.Agreement()
	}
	return transport.Agreement{Agreed: true}
}

func pending(t transport.Transport) []transport.Node {
	if reporter, ok := t.(transport.PendingReporter); ok {
		return reporter.Pending()
	}
	return nil
}

// NotJoined describes the nodes that have been neither linked nor tried, and the peers that have
// yet to name their links.
func (s *Set) NotJoined() []string {
	var missing []string
	for _, r := range s.current() {
		// This is asked after each step while a cluster forms, so the cheap part comes first.
		s.mu.Lock()
		awaited := r.table.Awaited(false)
		s.mu.Unlock()
		if len(awaited) > 0 {
			return awaited
		}

		unreported := pending(r.transport) // first, so that the view has the reports of all others
		v := look(r.transport)
		for _, l := range v.Links {
			isNew := time.Since(l.Since) < s.cfg.ConnectTimeout
			if isNew && slices.Contains(unreported, l.Node) {
				missing = append(missing, string(l.Node)+" has not reported its links yet")
			}
		}
		if len(missing) == 0 {
			missing = r.awaited(v, false)
		}
	}
	return missing
}

// NotConverged describes the nodes that aren't linked, and what the peers disagree about.
func (s *Set) NotConverged() []string {
	var missing []string
	for _, r := range s.current() {
		v, a := look(r.transport), agreement(r.transport)
		missing = append(missing, r.awaited(v, true)...)
		for _, p := range a.Apart {
			missing = append(missing, p.String()+" are not linked with each other")
		}

		switch {
		case a.Agreed || len(missing) > 0:
		case len(a.Differ) > 0:
			missing = append(missing, string(a.Differ[0])+" doesn't see the same nodes yet")
		default:
			missing = append(missing, "the nodes have not agreed yet")
		}
	}
	return missing
}

// awaited returns what the table waits for. The caller must take the view in before first, and then
// read the agreement. The table and the agreement are consistent only if nothing has changed since
// that view.
func (r *reconciler) awaited(before membership.View, strict bool) []string {
	after := look(r.transport)

	r.set.mu.Lock()
	defer r.set.mu.Unlock()
	awaited := r.table.Awaited(strict)
	settled := r.table.HasSeen(before) && r.table.HasSeen(after)
	if len(awaited) == 0 && !settled {
		return []string{"the links have just changed"}
	}
	return awaited
}

// totalTraffic adds up the counts of the transports. It returns nil if none counts.
func totalTraffic(transports []transport.Transport) *transport.Traffic {
	var sum *transport.Traffic
	for _, t := range transports {
		reporter, ok := t.(transport.TrafficReporter)
		if !ok {
			continue
		}
		if sum == nil {
			sum = new(transport.Traffic)
		}

		counts := reporter.Traffic()
		sum.Sent += counts.Sent
		sum.Received += counts.Received
		sum.RequestsSent += counts.RequestsSent
		sum.RequestsReceived += counts.RequestsReceived
		sum.Waits += counts.Waits
		sum.Unsent += counts.Unsent
		sum.Unhandled += counts.Unhandled
		sum.Dropped += counts.Dropped
	}
	return sum
}
