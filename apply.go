package cluster

import (
	"cmp"
	"fmt"
	"slices"
	"time"
)

// Apply replaces the topologies. The same name means the same topology, and one whose
// strategy and transport haven't changed keeps running. A changed strategy keeps the old
// one's nodes until its own first answer. It starts when the old one has returned, or
// after 5 seconds. The nodes of a topology that is gone are disconnected after the remove
// grace, unless another topology wants them. If Apply fails, nothing has changed.
func (s *Supervisor) Apply(topologies []Topology) error {
	topologies, err := validate(topologies)
	if err != nil {
		return err
	}
	strategies := map[string]Strategy{}
	for _, t := range topologies {
		strategies[t.Name] = t.Strategy
		if usesDefault(t) && s.opts.transport == nil {
			return fmt.Errorf("cluster: topology %q has no Transport, and Start made no mesh because no topology needed one; give Start WithMesh or WithTransport", t.Name)
		}
	}
	for {
		running, _ := s.current()
		same := map[string]bool{}
		for _, r := range running { // Equal is user code, so no lock is held
			next := strategies[r.topology.Name]
			same[r.topology.Name] = next != nil && sameStrategy(r.topology.Strategy, next)
		}
		s.mu.Lock()
		switch {
		case s.ctx.Err() != nil:
			s.mu.Unlock()
			return ErrStopped
		case slices.Equal(running, s.runners):
			s.replace(topologies, same)
			s.mu.Unlock()
			return nil
		}
		s.mu.Unlock() // another Apply came in between: compare with its topologies
	}
}

// replace starts, keeps and stops runners. It is called under mu.
func (s *Supervisor) replace(topologies []Topology, same map[string]bool) {
	old := map[string]*runner{}
	for _, r := range s.runners {
		old[r.topology.Name] = r
	}
	if s.opts.transport != nil {
		s.reconcilerOf(Topology{}) // its nodes count even if no topology uses it
	}
	runners := make([]*runner, len(topologies))
	for i, t := range topologies {
		r := s.reconcilerOf(t)
		before := old[t.Name]
		d := &desired{topology: t.Name, nodes: map[Node]*wish{}}
		if before != nil && before.reconciler == r {
			delete(old, t.Name)
			if same[t.Name] {
				runners[i] = before
				continue
			}
			before.stop()
			d = before.desired // the next strategy takes over its nodes
			r.update(func(_ *members, now time.Time) { d.inherit(now) })
		} else {
			r.update(func(m *members, _ time.Time) { m.desired = append(m.desired, d) })
		}
		next := newRunner(s, t, r, d)
		runners[i] = next
		s.calls.Go(func() { next.run(before) })
	}
	for _, r := range old { // their topologies are gone, or have another transport
		r.stop()
		r.reconciler.update(func(_ *members, now time.Time) { r.desired.remove(now) })
	}
	s.runners = runners
}

// reconcilerOf finds or starts the reconciler of the topology's transport. It is called
// under mu.
func (s *Supervisor) reconcilerOf(t Topology) *reconciler {
	transport := cmp.Or(t.Transport, s.opts.transport)
	var key any = transport
	if t.hasFuncs() {
		key, transport = t.Name, newFuncs(t) // the functions are a transport of their own
	}
	r := s.reconcilers[key]
	if r == nil {
		r = &reconciler{sup: s, key: key, transport: transport, members: newMembers(&s.opts)}
		s.reconcilers[key] = r
		s.calls.Go(func() { r.run(s.ctx) })
	}
	if f, ok := r.transport.(*funcs); ok {
		f.topology.Store(&t)
	}
	return r
}

// retire forgets a reconciler that has nothing left to do, and reports whether it had.
func (s *Supervisor) retire(r *reconciler) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.key == any(s.opts.transport) || len(r.members.desired) > 0 || r.members.hasDropped() {
		return false
	}
	for _, l := range r.members.links { // which are other people's
		s.publish(NodeDisconnected{Node: l.Node, Cause: ErrRemoved, Duration: time.Since(l.Since)})
	}
	delete(s.reconcilers, r.key)
	return true
}
