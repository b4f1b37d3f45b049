package mesh

import (
	"cmp"
	"context"
	"maps"
	"slices"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/peers"
)

// Snapshots can't show that a link was down for a moment. So tests watch a mesh through events,
// which this file derives from the calls that Monitor makes.

// A Reason says why a link has ended.
type Reason = reason

// The reasons.
const (
	ReasonLeft     = reasonLeft
	ReasonLost     = reasonLost
	ReasonSilent   = reasonSilent
	ReasonUnwanted = reasonUnwanted
	ReasonReplaced = reasonReplaced
	ReasonClosed   = reasonClosed
	ReasonSecret   = reasonSecret
	ReasonExpired  = reasonExpired
)

// A Peer is a linked member.
type Peer struct {
	transport.Member
	link *peers.Peer
}

// The events.
type (
	Event       any
	Snapshot    struct{ Peers []Peer } // the first one
	PeerUp      struct{ Peer Peer }
	PeerChanged struct{ Peer Peer } // the peer's metadata or state has changed
	PeerDown    struct {
		Peer   Peer
		Reason Reason
	}
)

// Peers returns the peers, sorted.
func (m *Mesh) Peers() []Peer { return locked(m, m.describePeers) }

func (m *Mesh) describePeers() (all []Peer) {
	links := map[string]*peers.Peer{}
	for id, p := range m.peers.ByID {
		links[id.String()] = p
	}
	for _, r := range m.linkState.Records() {
		if p := links[r.Instance]; p != nil {
			all = append(all, Peer{r.Member, p})
		}
	}
	slices.SortFunc(all, func(a, b Peer) int { return cmp.Compare(a.Node, b.Node) })
	return all
}

// Events reports the changes of the peers until ctx is done. The channel is never closed.
func (m *Mesh) Events(ctx context.Context) <-chan Event {
	m.mu.Lock()
	defer m.mu.Unlock()
	events, before := make(chan Event, 1<<14), m.describePeers()
	events <- Snapshot{before}

	changed := func() {
		if ctx.Err() != nil {
			return
		}

		now := m.describePeers()
		for _, p := range before {
			if m.peers.ByID[p.link.Instance] != p.link {
				events <- PeerDown{p, Reason(m.peers.Ended()[p.Node.Addr()].Reason)}
			}
		}
		for _, p := range now {
			switch i := slices.IndexFunc(before, func(old Peer) bool { return old.link == p.link }); {
			case i < 0:
				events <- PeerUp{p}
			case before[i].State != p.State || !maps.Equal(before[i].Meta, p.Meta):
				events <- PeerChanged{p}
			}
		}
		before = now
	}
	m.monitors.Add(changed)
	return events
}
