package simulation_test

import (
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport"
)

const (
	harmlessOutage = 5 * time.Second  // ends no link
	noticeTime     = 11 * time.Second // until a cut or a silent host is noticed
)

// A meshChecker checks the links of one process over the mesh.
type meshChecker struct {
	*process

	// reached has the peers to which each target is known to have led. A supervisor can't
	// know more about an alias or a balancer than its dials have shown.
	reached map[cluster.Node]map[*process]time.Time // when that was first seen
	shared  map[cluster.Node]time.Time              // when it last led to several peers at once

	hasRemoved bool // it has disconnected a peer
}

func newMeshChecker(p *process) *meshChecker {
	return &meshChecker{process: p, reached: map[cluster.Node]map[*process]time.Time{}, shared: map[cluster.Node]time.Time{}}
}

// processAt returns the latest process with an address.
func (w *world) processAt(n cluster.Node) *process {
	for _, p := range slices.Backward(w.processes) {
		if p.node == n {
			return p
		}
	}
	return nil
}

func (c *meshChecker) inspect() {
	peers := map[cluster.Node]int{}
	for _, l := range c.sup.Mesh().Links() {
		q := c.world.processAt(l.Node)
		if l.Since.Before(q.started) || time.Since(l.Since) < reaction || c.world.endedAround(l.Node, l.Since) {
			continue
		}

		for _, target := range append(l.Names, l.Node) {
			if c.reached[target] == nil {
				c.reached[target] = map[*process]time.Time{}
			}
			if !c.hasReached(target, q) {
				c.reached[target][q] = time.Now()
			}

			peers[target]++
			if peers[target] > 1 {
				c.shared[target] = time.Now()
			}
		}
	}
}

func (c *meshChecker) hasReached(target cluster.Node, q *process) bool {
	return !c.reached[target][q].IsZero()
}

// endedAround reports whether a link with n that came up at the given time may lead to a process
// that has ended. Its last packets may have been under way.
func (w *world) endedAround(n cluster.Node, linked time.Time) bool {
	return slices.ContainsFunc(w.processes, func(p *process) bool {
		return p.node == n && !p.running() && linked.Before(p.ended.Add(harmlessOutage))
	})
}

// hasDropped reports whether a target that stood for q alone was dropped while q ran.
func (c *meshChecker) hasDropped(q *process) bool {
	for target, when := range c.model.dropped {
		knownAsShared := c.shared[target].After(c.model.hadSince[target]) // an earlier listing is forgotten
		if leadsTo(target, q) && !knownAsShared && !when.Before(q.started) {
			return true
		}
	}
	return false
}

// mayAdopt reports whether this process lists another that has dropped q.
func (c *meshChecker) mayAdopt(q *process) bool {
	return slices.ContainsFunc(c.world.processes, func(r *process) bool {
		r.model.expire()
		mayBeLinked := r.running() || time.Since(r.ended) < noticeTime
		lists := c.model.wants(func(target cluster.Node, _ *entry) bool { return leadsTo(target, r) })
		return r != q && mayBeLinked && lists && r.peers.hasDropped(q)
	})
}

// wasDropped reports whether any other process has ever dropped this one.
func (c *meshChecker) wasDropped() bool {
	return slices.ContainsFunc(c.world.processes, func(r *process) bool { return r != c.process && r.peers.hasDropped(c.process) })
}

// mustAdopt reports whether a peer that is listed by its address has removed q, and the sources of
// this process work and don't list q.
func (c *meshChecker) mustAdopt(q *process) bool {
	fails := func(t *topology) bool { return t.source.condition != working }
	mayLeadToIt := func(target cluster.Node, _ *entry) bool { return leadsTo(target, q) || target == nodeAt(retiredName) }
	if slices.ContainsFunc(c.applied(), fails) || c.model.wants(mayLeadToIt) {
		return false
	}

	return slices.ContainsFunc(c.world.running(), func(r *process) bool {
		omits := func(t *topology) bool { return !t.lastAnswer.Complete || !slices.Contains(t.lastAnswer.Nodes, r.node) }
		byAnswer := len(r.applied()) == len(r.model.topologies)
		return r != q && c.linked[r.node] && !slices.ContainsFunc(c.applied(), omits) && byAnswer && r.peers.mustRemove(q)
	})
}

// mayRemove reports whether the rules allow this process to disconnect or refuse q.
func (c *meshChecker) mayRemove(q *process) bool {
	protects := func(target cluster.Node, e *entry) bool {
		switch {
		case !leadsTo(target, q) || time.Since(e.since) <= reaction:
			return false
		case target.Addr() == q.node.Addr():
			return true
		case target == nodeAt(q.machine.publicIP()) && !c.hasReached(target, q) && c.world.recentlySilent():
			return false // it looks like a dead seed until its next dial
		default: // no dial shows where a kept alias leads, and a balancer may always choose another node
			return !e.keep && !isBalancer(target)
		}
	}
	return (c.hasDropped(q) || c.mayAdopt(q)) && !c.model.wants(protects)
}

// checkDisconnect checks that a link has ended for a reason.
func (c *meshChecker) checkDisconnect(e cluster.NodeDisconnected) {
	w, q, linked := c.world, c.world.processAt(e.Node), time.Now().Add(-e.Duration)
	c.model.expire()
	q.model.expire()
	if errors.Is(e.Cause, cluster.ErrRemoved) {
		c.hasRemoved = true
	}

	switch {
	case w.endedAround(e.Node, linked), w.outages[pairOf(c.machine, q.machine)].mayBreak(linked), c.mayRemove(q):
	case errors.Is(e.Cause, cluster.ErrRemoved) && (c.hasDropped(q) || c.mayAdopt(q)):
		w.failf("rule 6: %s removed %s, which a topology wants", c, q)
	case errors.Is(e.Cause, cluster.ErrRemoved):
		w.failf("rules 1 to 3: %s removed %s, which no source has dropped", c, q)
	case !q.peers.hasDropped(c.process) && !q.peers.mayAdopt(c.process): // otherwise q checks its own decision
		w.failf("healthy links stay: %s lost %s: %v", c, q, e.Cause)
	}
}

// mayBreak reports whether the outage can explain that a link ends now.
func (o outage) mayBreak(linked time.Time) bool {
	if o.active {
		o.ended = time.Now()
	}
	hitHandshake := linked.After(o.began.Add(-reaction))
	harmful := o.ended.Sub(o.began) > harmlessOutage || hitHandshake
	return harmful && time.Since(o.ended) < noticeTime
}

func (c *meshChecker) checkSettled() {
	w := c.world
	for n := range c.linked {
		switch q := w.processAt(n); {
		case !q.running() || w.isCut(c.machine, q.machine):
			w.failf("dead links end: %s is still linked with %s", c, q)
		case c.mustRemove(q):
			w.failf("rule 2: %s is still linked with %s, which it has dropped", c, q)
		case c.mustAdopt(q):
			w.failf("rule 2: %s is still linked with %s, which a listed peer has removed", c, q)
		}
	}

	for _, q := range w.running() {
		if q == c.process || c.linked[q.node] || w.isCut(c.machine, q.machine) || c.mayRefuse(q) || q.peers.mayRefuse(c.process) {
			continue
		}
		if reason := c.reasonToLink(q); reason != "" {
			w.failf("rule 4: %s isn't linked with %s, although %s\n%s", c, q, reason, c.sup.Explain(q.node))
		}
	}
}

// dials reports whether a wanted target is certain to lead this process to q.
func (c *meshChecker) dials(q *process) bool {
	return c.model.wants(func(target cluster.Node, e *entry) bool { return leadsTo(target, q) && !e.keep && !isBalancer(target) })
}

// mayRefuse reports whether q may be banned here. Only a dial lifts a ban, even that of an
// adopted removal that has ended.
func (c *meshChecker) mayRefuse(q *process) bool {
	keptSinceAdoption := c.keeps(q) && q.peers.wasDropped()
	return !c.dials(q) && (c.hasDropped(q) || c.mayAdopt(q) || keptSinceAdoption)
}

func (c *meshChecker) keeps(q *process) bool {
	return c.model.wants(func(target cluster.Node, e *entry) bool { return leadsTo(target, q) && e.keep })
}

func (c *meshChecker) hasCommonPeer(q *process) bool {
	return slices.ContainsFunc(c.world.running(), func(r *process) bool { return r.linked[c.node] && r.linked[q.node] })
}

// mustRemove reports whether no target leads to q any more, and those that did were known to
// stand for q alone.
func (c *meshChecker) mustRemove(q *process) bool {
	// A name that has never resolved protects a link for one grace period.
	isNew := func(l transport.Link) bool { return l.Node == q.node && time.Since(l.Since) < removeGrace+reaction }
	isRetired := func(target cluster.Node, _ *entry) bool { return target == nodeAt(retiredName) }
	if c.model.wants(isRetired) && slices.ContainsFunc(c.sup.Mesh().Links(), isNew) {
		return false
	}

	for target, when := range c.model.dropped {
		// A public address that moves while its old link still looks alive is like a balancer.
		looksShared := target == nodeAt(q.machine.publicIP()) && q.machine.hasMoved
		known := !isShared(target) && !looksShared && c.hasReached(target, q) && c.reached[target][q].Before(when)
		if leadsTo(target, q) && !when.Before(q.started) && !known {
			return false
		}
	}
	return c.hasDropped(q) && !c.model.wants(func(target cluster.Node, _ *entry) bool { return leadsTo(target, q) })
}

// mayBeExcluded reports whether this node is alone and no longer listed by a source that has
// dropped it. It then stops dialling.
func (c *meshChecker) mayBeExcluded() bool {
	isSelf := func(target cluster.Node) bool { return leadsTo(target, c.process) }
	omitsSelf := func(t *topology) bool { return !slices.ContainsFunc(slices.Collect(maps.Keys(t.entries)), isSelf) }
	return len(c.linked) == 0 && c.hasDropped(c.process) && slices.ContainsFunc(c.applied(), omitsSelf)
}

// reasonToLink says why this process has to link with q, if it has to.
func (c *meshChecker) reasonToLink(q *process) string {
	switch {
	case c.mayBeExcluded():
		return ""
	case c.dials(q):
		return "a source lists it"
	case c.keeps(q):
		return ""
	case c.hasCommonPeer(q):
		return "they have a common peer"
	case c.hasReached(q.node, q) && !q.peers.hasDropped(c.process):
		return "it is a lost peer"
	case len(c.linked) == 0 && c.dialsHealthyBalancer():
		return "a listed balancer leads to it"
	}
	return ""
}

// dialsHealthyBalancer reports whether a wanted balancer leads only to nodes that accept this one.
func (c *meshChecker) dialsHealthyBalancer() bool {
	w := c.world
	refused := slices.ContainsFunc(w.running(), func(q *process) bool { return q.peers.mayRefuse(c.process) })
	return !refused && w.cutCount() == 0 && c.model.wants(func(target cluster.Node, _ *entry) bool {
		return slices.ContainsFunc(w.sources, func(s *source) bool { return target == nodeAt(s.balancerIP()) })
	})
}
