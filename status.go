package cluster

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/transport"
)

// A Status is everything that a supervisor knows at one moment. It can be served as
// JSON.
type Status struct {
	// Self is this node as others reach it now. It is empty if the transport doesn't
	// know it. If there are several transports, it is that of the first topology.
	Self Node `json:"self,omitempty"`
	// Links are the current links, sorted by node, on whichever transport.
	Links []transport.Link `json:"links"`
	// Topologies are in the order in which Start or Apply got them.
	Topologies []TopologyStatus `json:"topologies"`
	// Reported are the nodes that no topology knows, but peers do. This node links with
	// them, too.
	Reported []NodeStatus `json:"reported,omitempty"`
	// Apart are the pairs of nodes that aren't linked with each other, as far as the
	// transports know. It is empty while all nodes agree on who is linked.
	Apart []transport.Pair `json:"apart,omitempty"`
}

// A State says how a topology's strategy is doing.
type State string

// The states of a strategy.
const (
	StateStarting State = "starting" // it has not answered yet
	StateOK       State = "ok"       // its last answer was good
	StateFailing  State = "failing"  // it can't ask its source; the last good answer stays valid
	StateStopped  State = "stopped"  // the supervisor has stopped
)

// A TopologyStatus is what is known about one topology.
type TopologyStatus struct {
	Name     string `json:"name"`
	Strategy string `json:"strategy"` // its Go type
	State    State  `json:"state"`

	// LastAnswer is when the source last answered without an error, and LastComplete
	// when it last listed all of its nodes. Zero means never.
	LastAnswer   time.Time `json:"last_answer,omitzero"`
	LastComplete time.Time `json:"last_complete,omitzero"`

	// FailingSince is when the first of the latest Failures happened. It is zero after
	// an answer. LastError stays.
	FailingSince time.Time `json:"failing_since,omitzero"`
	Failures     int       `json:"failures,omitempty"`
	LastError    string    `json:"last_error,omitempty"`

	// Skipped has the errors of the records that the last answer skipped.
	Skipped string `json:"skipped,omitempty"`

	// ListError is the error of the latest ListNodes. Until that works again, the
	// linked nodes are those of before.
	ListError string `json:"list_error,omitempty"`

	// Nodes are those that the topology knows, sorted.
	Nodes []NodeStatus `json:"nodes"`
}

// A Want says what a topology wants of a node.
type Want string

// The things that a topology can want of a node.
const (
	WantLink    Want = "link"    // it is listed, so it is to be linked
	WantHint    Want = "hint"    // only partial answers have listed it
	WantKeep    Want = "keep"    // it is to be left as it is
	WantMissing Want = "missing" // it isn't listed any more, and is disconnected at RemoveAt
)

// A NodeStatus is what is known about a node, by the name that its topology uses.
type NodeStatus struct {
	Node Node `json:"node"`
	Want Want `json:"want"`
	// ListedSince is since when the topology has listed the node. It is zero if it doesn't.
	ListedSince time.Time `json:"listed_since,omitzero"`

	// Self is true if the name is this node's own, or leads back to it.
	Self bool `json:"self,omitempty"`
	// Linked says whether the node is linked, and Since when that last changed.
	Linked bool      `json:"linked"`
	Since  time.Time `json:"since,omitzero"`

	// Attempts counts the failed attempts to connect since the node was last linked.
	// LastError is the latest one's error, and NextAttempt when the next one is due.
	// They are also set for a linked name if some of its nodes can't be reached.
	Attempts    int       `json:"attempts,omitempty"`
	LastError   string    `json:"last_error,omitempty"`
	NextAttempt time.Time `json:"next_attempt,omitzero"`
	// Advice says what LastError usually means, and what to do about it. It is empty for
	// errors that mesh.Advice doesn't know, which includes most errors of other transports.
	Advice string `json:"advice,omitempty"`

	// RemoveAt is when a missing node is disconnected. It is zero while the source
	// fails.
	RemoveAt time.Time `json:"remove_at,omitzero"`
}

// Nodes returns the other nodes that are linked, sorted, on whichever transport and
// however they were found.
func (s *Supervisor) Nodes() []Node {
	var nodes []Node
	s.hub.Publish(func() { nodes = slices.Sorted(maps.Keys(s.linked)) })
	return nodes
}

// Status returns what is known now. The caller owns the result.
func (s *Supervisor) Status() Status {
	runners, reconcilers := s.current()
	st := Status{Links: []transport.Link{}, Topologies: []TopologyStatus{}}
	for _, r := range reconcilers {
		st.Links = append(st.Links, r.look().links...)
		r.mu.Lock()
		st.Reported = append(st.Reported, r.members.status(r.members.onlyReported())...)
		r.mu.Unlock()
		st.Apart = append(st.Apart, agreementOf(r.transport).Apart...)
	}
	slices.SortFunc(st.Links, func(a, b transport.Link) int { return cmp.Compare(a.Node, b.Node) })
	for _, r := range runners {
		st.Self = cmp.Or(st.Self, r.reconciler.transport.Self())
		t := r.currentStatus()
		if s.ctx.Err() != nil {
			t.State = StateStopped
		}
		st.Topologies = append(st.Topologies, t)
	}
	return st
}

// current returns the runners, and the reconcilers of all transports.
func (s *Supervisor) current() ([]*runner, []*reconciler) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.runners, slices.Collect(maps.Values(s.reconcilers))
}

func (r *runner) currentStatus() TopologyStatus {
	r.mu.Lock()
	t := r.status
	r.mu.Unlock()
	if f, ok := r.reconciler.transport.(*funcs); ok {
		t.ListError, _ = f.listError.Load().(string)
	}
	r.reconciler.mu.Lock()
	defer r.reconciler.mu.Unlock()
	t.Nodes = r.reconciler.members.status(r.desired)
	return t
}

// onlyReported returns the nodes that only peers know, as a topology without a name.
func (m *members) onlyReported() *desired {
	d := &desired{nodes: map[Node]*wish{}}
	for n, x := range m.nodes {
		if x.topology == "" {
			d.nodes[n] = &wish{}
		}
	}
	for _, l := range m.links {
		if l.claimed { // a topology knows it, if only by another name
			delete(d.nodes, Node(l.Node.Addr()))
		}
	}
	return d
}

// status returns what is known about the nodes of a topology.
func (m *members) status(d *desired) []NodeStatus {
	nodes := make([]NodeStatus, 0, len(d.nodes))
	for _, n := range slices.Sorted(maps.Keys(d.nodes)) {
		w := d.nodes[n]
		s := NodeStatus{Node: n, Want: WantLink, ListedSince: w.listed}
		switch {
		case w.hint:
			s.Want = WantHint
		case w.missing && w.since.IsZero():
			s.Want = WantMissing
		case w.missing:
			s.Want, s.RemoveAt = WantMissing, w.since.Add(m.opts.removeGrace)
		case w.keep:
			s.Want = WantKeep
		}
		if x := m.nodes[n]; x != nil {
			s.Self, s.Linked, s.Since = x.last.self, x.linked, x.since
			// Attempts matter only while the name, or one of its addresses, is still being dialled.
			if (!x.linked || x.last.partial && !x.ownName) && !s.Self && !w.keep {
				s.Attempts, s.LastError, s.Advice, s.NextAttempt = x.failures, x.last.text, x.last.advice, x.next
			}
		}
		nodes = append(nodes, s)
	}
	return nodes
}

func text(err error) string {
	if err == nil {
		return ""
	}
	return fmt.Sprint(err) // which survives a nil pointer in err
}
