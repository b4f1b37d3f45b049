package plan

import (
	"cmp"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/transport"
)

// An instance is one run of another node, connected or not. It's forgotten once neither this node nor any peer is
// connected to it, unless its connection broke recently.
type instance struct {
	link     linkapi.Link // the current or last connection; only Node and Instance are set if there was none
	linked   bool
	linkedAt time.Time       // when Step first saw the current link
	emitted  bool            // NodeConnected was emitted for the current link
	lostAt   time.Time       // when the connection broke; zero unless that's still a reason to redial
	record   *linkapi.Record // what the instance has announced; nil unless it is a member
	topology string          // the pool, or else the first topology that lists the instance, or the last one that did

	wasJoining bool // the instance was still joining when it was already connected

	// delistedBy is the topology whose source delisted the instance. It's cleared when the instance is listed again.
	delistedBy string
	staying    async.Timer // how long the instance has been both delisted and ready
	warned     bool        // we've logged that the instance was delisted but is still a member
}

// key identifies the instance at the other end of a link.
func key(l linkapi.Link) string { return cmp.Or(l.Instance, string(l.Node)) }

func (inst *instance) addr() Node { return Node(inst.link.Node.Addr()) }

// isAt reports whether n is the instance's own name or address. Without instance IDs, the part before
// the @ is all that distinguishes a node from its successor at the same address.
func (pl *Planner) isAt(inst *instance, n Node) bool {
	if !pl.cfg.Connector.HasInstances {
		return n == inst.link.Node || n == inst.addr()
	}
	return n.Addr() == inst.link.Node.Addr()
}

// isReported reports whether peers are connected to the instance, or the transport expects it to reconnect.
func (inst *instance) isReported() bool {
	return inst.record != nil && (inst.record.Reporters > 0 || inst.record.Suspect)
}

func (inst *instance) isRemembered() bool { return !inst.lostAt.IsZero() }

func (inst *instance) isReady() bool {
	return inst.linked && inst.record != nil && inst.record.State == transport.Ready
}

// hasJoined reports whether the instance is connected and belongs to a running cluster. It doesn't have to be ready.
// The last node of a cluster may be draining, and its state is lost unless its replacement joins.
func (inst *instance) hasJoined() bool {
	r := inst.record
	return inst.linked && r != nil && linkapi.HasJoined(r.State, r.Reason, r.Identity)
}

func (inst *instance) isJoining() bool {
	return inst.linked && inst.record != nil && inst.record.Reason == transport.Joining
}

func (inst *instance) isStopping() bool {
	return inst.record != nil && inst.record.State == transport.Stopping
}

// delist records that a source stopped listing the instance. A connection that broke earlier is no longer a reason to
// redial it, but one that breaks later still is.
func (inst *instance) delist(topology string) {
	inst.delistedBy, inst.staying, inst.lostAt = topology, async.Timer{}, time.Time{}
}

// ensureInstance returns the instance at the other end of a link, and adds it if necessary.
func (pl *Planner) ensureInstance(l linkapi.Link) *instance {
	inst := pl.instances.get(key(l))
	if inst == nil {
		inst = &instance{link: l, topology: pl.cfg.Pool}
		pl.instances.add(key(l), inst)
	}
	return inst
}

// observeLinks compares the transport's connections with those of the last step, and records which ones began or ended.
func (pl *Planner) observeLinks(links []linkapi.Link, ended map[string]linkapi.LinkEnd) {
	current := make(map[*instance]*linkapi.Link, len(links))
	for i, l := range links {
		current[pl.ensureInstance(l)] = &links[i]
	}

	for _, inst := range pl.instances.values {
		l := current[inst]
		if inst.linked && !pl.continues(inst, l) {
			pl.linkEnded(inst, l, ended[inst.link.Node.Addr()])
		}
		if l == nil {
			continue
		}

		inst.link = *l
		if !inst.linked {
			inst.linked, inst.linkedAt, inst.emitted, inst.lostAt = true, pl.Now(), false, time.Time{}
			pl.hadPeer = true
		}
	}
	pl.noteAliases()
}

// continues reports whether l, which may be nil, is the connection that the instance had at the last step. A replaced
// connection may have lost messages, so it counts as new even if no step saw the gap. That doesn't apply to custom
// connections, which have no instance IDs. Their Since says only when ListNodes first returned the node.
func (pl *Planner) continues(inst *instance, l *linkapi.Link) bool {
	if l == nil || l.Node != inst.link.Node {
		return false
	}
	return !pl.cfg.Connector.HasInstances || l.Since.Equal(inst.link.Since)
}

// linkEnded handles the end of an instance's connection. next is the connection that replaced it, or nil.
func (pl *Planner) linkEnded(inst *instance, next *linkapi.Link, end linkapi.LinkEnd) {
	d := pl.disconnects.get(inst.link.Node)
	// ListNodes may show a Disconnect long after the call.
	closedLate := pl.cfg.Connector.DisconnectsDelisted && inst.delistedBy != ""
	disconnected := closedLate || d != nil && d.attempts > 0

	cause := CauseLost
	switch {
	case disconnected:
		cause = CauseDisconnected
	case next != nil && next.Node != inst.link.Node:
		cause = CauseMoved
	case end.OnPurpose:
		cause = CauseLeft
	}
	event := pl.disconnected(inst, cause, end.Reason)
	event.Unexpected = cause == CauseLost && !pl.mayBeRoutine(inst, next, end)
	pl.emit(event)

	inst.linked = false

	// When a connection breaks, we redial the instance even if no source lists it. Custom connections are the exception.
	// They have no instance IDs, so a node that stopped looks like one that crashed, and connecting to an unlisted node
	// would never be followed by a Disconnect.
	if !disconnected && !end.OnPurpose && pl.cfg.Connector.HasInstances {
		inst.lostAt = pl.Now()
	}

	for _, n := range append([]Node{inst.link.Node, inst.addr()}, inst.link.Names...) {
		x := pl.targets.get(n)
		if x == nil {
			continue
		}
		x.reach.endedOnPurpose = end.OnPurpose

		// Suppose one host name leads to both A and B, and the connection to B ends. The name still leads to A, so
		// updateReach sees no change. Without this trigger, the name wouldn't be dialed until its next recheck.
		if pl.Now().Sub(inst.linkedAt) >= stableLinkAge {
			pl.setTrigger(x, dialNow)
		}
	}
}

// mayBeRoutine reports whether the loss of a connection could be part of a normal startup or shutdown.
func (pl *Planner) mayBeRoutine(inst *instance, next *linkapi.Link, end linkapi.LinkEnd) bool {
	relinked := next != nil && next.Instance == inst.link.Instance
	return !pl.cfg.Connector.HasInstances || relinked || end.Routine
}

func (pl *Planner) disconnected(inst *instance, cause Cause, reason string) Event {
	return Event{
		Kind: NodeDisconnected, Time: pl.Now(), Node: inst.link.Node, Instance: inst.link.Instance,
		Topology: inst.topology, Cause: cause, Reason: reason, Duration: pl.Now().Sub(inst.link.Since),
	}
}

// observeRecords records which instances are members and what they've announced.
func (pl *Planner) observeRecords(records []linkapi.Record) {
	for _, inst := range pl.instances.values {
		inst.record = nil
	}

	for i, r := range records {
		if r.Self {
			pl.ready = r.State == transport.Ready
			continue
		}

		inst := pl.ensureInstance(linkapi.Link{Node: r.Node, Instance: r.Instance})
		inst.record = &records[i]
		inst.wasJoining = inst.wasJoining || inst.isJoining()
		if !inst.linked {
			inst.link.Node = r.Node
		}
	}
}

// listedAs returns the name under which a source lists the instance, or nil if none does.
func (pl *Planner) listedAs(inst *instance) *target {
	if x := pl.listedTarget(inst.link.Node); x != nil {
		return x
	}
	if x := pl.listedAt[inst.link.Node.Addr()]; x != nil && pl.isAt(inst, x.node) {
		return x
	}
	for _, n := range inst.link.Names {
		if x := pl.listedTarget(n); x != nil {
			return x
		}
	}
	return nil
}

// matchInstancesWithListings records which topology lists each instance. It also emits the events for new connections,
// now that their topology is known.
func (pl *Planner) matchInstancesWithListings() {
	pl.unlistedLinkAt = time.Time{}
	for _, inst := range pl.instances.values {
		if x := pl.listedAs(inst); x != nil {
			inst.topology, inst.delistedBy, inst.warned = cmp.Or(pl.cfg.Pool, x.need.topology), "", false
		} else if inst.linked {
			pl.unlistedLinkAt = later(pl.unlistedLinkAt, inst.linkedAt)
		}

		if inst.linked && !inst.emitted {
			inst.emitted = true
			pl.emit(Event{
				Kind: NodeConnected, Time: pl.Now(), Node: inst.link.Node, Instance: inst.link.Instance,
				Topology: inst.topology,
			})
		}
	}
}

// forgetInstances stops redialing a lost instance after Timing.ForgetAfter, or when another instance takes its address.
// It then deletes the instances that no longer matter.
func (pl *Planner) forgetInstances() {
	taken := map[Node]bool{}
	if slices.ContainsFunc(pl.instances.values, (*instance).isRemembered) {
		for _, inst := range pl.instances.values {
			taken[inst.addr()] = taken[inst.addr()] || inst.linked
		}
	}

	pl.instances.deleteFunc(func(inst *instance) bool {
		if inst.isRemembered() && (taken[inst.addr()] || pl.DueOrRequeue(inst.lostAt.Add(pl.cfg.Timing.ForgetAfter))) {
			inst.lostAt = time.Time{}
		}
		return !inst.linked && inst.record == nil && !inst.isRemembered()
	})
}

// links returns the number of peers.
func (pl *Planner) links() (n int) {
	for _, inst := range pl.instances.values {
		if inst.linked {
			n++
		}
	}
	return n
}
