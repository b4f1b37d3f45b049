package mesh

import (
	"slices"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/peers"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// SetRemoved implements [transport.RemovalReporter] for the supervisor. With Config.NoPeerExchange,
// it does nothing.
func (m *Mesh) SetRemoved(removed []transport.Link) {
	if m.cfg.NoPeerExchange {
		return
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	m.removed = wire.Nodes{}
	for _, l := range removed {
		if id, ok := wire.ParseInstance(l.Instance); ok {
			m.removed[id] = l.Node
		}
	}

	for _, p := range m.peers.ByID {
		m.sendRemoved(p)
	}
}

// RemovedBy implements [transport.RemovalReporter] for the supervisor.
func (m *Mesh) RemovedBy() map[string][]string {
	m.mu.Lock()
	defer m.mu.Unlock()

	removedBy := map[string][]string{}
	for _, p := range m.peers.ByID {
		if len(p.Removed) > 0 {
			removedBy[p.Instance.String()] = slices.Clone(p.Removed)
		}
	}
	return removedBy
}

// sendRemoved tells a peer which nodes this one has removed, unless the peer is among them. A node
// whose source has dropped all peers at once must not make them drop each other. The caller holds mu.
func (m *Mesh) sendRemoved(p *peers.Peer) {
	if _, removed := m.removed[p.Instance]; !removed {
		p.Link.Control(wire.TypeRemoved, m.removed.Encode())
	}
}

// takeRemoved handles the payload of a peer's removed frame. The caller holds mu.
func (m *Mesh) takeRemoved(p *peers.Peer, payload []byte) error {
	removed, err := wire.DecodeNodes(payload)
	if err != nil || m.cfg.NoPeerExchange {
		return err
	}

	p.Removed = nil
	for id := range removed {
		p.Removed = append(p.Removed, id.String())
	}
	return nil
}
