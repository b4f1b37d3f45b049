package election

import (
	"cmp"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/rendezvous"
	"github.com/libcluster-go/cluster/transport"
)

// This file turns the members' records into the contenders for each singleton, and has placement.go choose among them.

// A member is this node, or another node that offers any singleton. It has what all of its contenders share.
type member struct {
	contender contender // has only the fields that are the same for all singletons
	nodeHash  uint64
	self      bool
	pending   bool            // see linkapi.Record.Pending
	offers    []linkapi.Offer // sorted by name; nil for this node, whose announced offers may be out of date

	promise linkapi.Promise
	expired bool // the promise has ended, or there is none
}

// membersIn returns the members in the order of their instances, so that all nodes place the singletons alike. identity
// and ready are this node's.
func membersIn(c *async.Clock, s linkapi.Snapshot, identity string, ready bool) []member {
	members := []member{{contender: contender{ready: ready}, nodeHash: rendezvous.HashIdentity(identity), self: true}}
	for _, r := range s.Records {
		if r.Self {
			members[0].contender.instance = r.Instance
		} else if len(r.Offers) > 0 {
			promise := s.Promises[r.Instance]
			shared := contender{
				instance: r.Instance, ready: r.State == transport.Ready, linked: r.Linked, suspect: r.Suspect, promised: true,
			}
			members = append(members, member{
				contender: shared, nodeHash: rendezvous.HashIdentity(r.Identity), offers: r.Offers, pending: r.Pending,
				promise: promise, expired: c.DueOrRequeue(promise.End),
			})
		}
	}

	slices.SortFunc(members, func(a, b member) int { return cmp.Compare(a.contender.instance, b.contender.instance) })
	for i := range members {
		members[i].contender.index = uint16(i)
	}
	return members
}

// notePromises notes which contenders have promised a singleton to this node. claimed is when this node announced its
// claim.
func notePromises(others []contender, members []member, name string, claimed time.Time) {
	for i := range others {
		m := &members[others[i].index]
		others[i].promised = !m.expired && m.promise.Covers(name, claimed)
	}
}

// An entry is one of this node's singletons, with those of its changing facts that affect the placement.
type entry struct {
	singleton *singleton
	stage     linkapi.Stage
	orphaned  bool
}

// A board has the placements of this node's singletons, and what they were computed from.
//
// With 1,000 singletons on 30 nodes, there are 30,000 contenders. Most steps of the loop change none of them, because
// they follow a failed dial, a ping, or news of other nodes' links. If each step computed the contenders again, a
// rollout would take about twice the CPU time.
type board struct {
	members []member
	entries []entry

	placements []placement      // one for each entry
	loads      map[string]loads // by group
	contenders []contender      // the memory that the placements share
}

// update computes the placements again, unless nothing has changed. The entries are sorted by name.
func (b *board) update(members []member, entries []entry) {
	if slices.Equal(entries, b.entries) && slices.EqualFunc(members, b.members, sameOffers) {
		return
	}
	b.members, b.entries = members, entries
	b.findContenders()

	b.loads = map[string]loads{}
	for i, m := range members {
		for _, o := range m.offers {
			if o.Stage >= linkapi.Claiming {
				b.loadsOf(linkapi.GroupOf(o.Name))[i]++
			}
		}
	}

	self, groups := slices.IndexFunc(members, func(m member) bool { return m.self }), map[string][]*placement{}
	for i, e := range entries {
		groups[e.singleton.group] = append(groups[e.singleton.group], &b.placements[i])
		if e.stage >= linkapi.Claiming {
			b.loadsOf(e.singleton.group)[self]++
		}
	}
	for name, group := range groups {
		place(group, b.loadsOf(name))
	}
}

// sameOffers reports whether two members are certainly the same contenders. A transport never changes a record, so
// offers at the same address are equal.
func sameOffers(a, b member) bool {
	return a.contender == b.contender && a.nodeHash == b.nodeHash && a.pending == b.pending &&
		len(a.offers) == len(b.offers) && (len(a.offers) == 0 || &a.offers[0] == &b.offers[0])
}

func (b *board) loadsOf(group string) loads {
	if b.loads[group] == nil {
		b.loads[group] = make(loads, len(b.members))
	}
	return b.loads[group]
}

// findContenders makes a placement for each entry. All offers are sorted by name, so one pass over them is enough.
func (b *board) findContenders() {
	var self member
	rest := make([][]linkapi.Offer, len(b.members)) // the offers of each member that haven't been passed
	for i, m := range b.members {
		rest[i] = m.offers
		if m.self {
			self = m
		}
	}

	b.placements = slices.Grow(b.placements[:0], len(b.entries))
	b.contenders = slices.Grow(b.contenders[:0], len(b.entries)*len(b.members))
	for _, e := range b.entries {
		s, first := e.singleton, len(b.contenders)
		key := rendezvous.HashKey(s.Name)
		for i := range b.members {
			if o := takeOffer(&rest[i], s.Name); o != nil {
				b.addContender(&b.members[i], key, o)
			}
		}
		b.addContender(&self, key, &linkapi.Offer{Stage: e.stage, Priority: uint8(s.Priority)})

		p := placement{key: key, contenders: b.contenders[first:], orphaned: e.orphaned, rebalance: s.Rebalance}
		b.placements = append(b.placements, p)
	}
}

func (b *board) addContender(m *member, key uint64, o *linkapi.Offer) {
	b.contenders = append(b.contenders, m.contender)
	c := &b.contenders[len(b.contenders)-1]
	c.score, c.stage, c.priority, c.side = rendezvous.Score(key, m.nodeHash), o.Stage, o.Priority, o.Side

	// A frozen node that resumes may send its hello just before it finds that it has lost its links. In a cluster of two,
	// its peer has a side of 1, and so doesn't wait for a recount. If the side in that hello counted, both copies could
	// lose. The node's latest record arrives before its list of peers.
	if m.pending {
		c.side = min(c.side, 1)
	}
}

// takeOffer returns the offer with a name, or nil. It removes all offers up to that name from the sorted list.
func takeOffer(offers *[]linkapi.Offer, name string) *linkapi.Offer {
	for ; len(*offers) > 0; *offers = (*offers)[1:] {
		switch o := &(*offers)[0]; {
		case o.Name == name:
			*offers = (*offers)[1:]
			return o
		case o.Name > name:
			return nil
		}
	}
	return nil
}
