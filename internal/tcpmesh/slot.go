package tcpmesh

import (
	"context"
	"time"

	"github.com/libcluster-go/cluster/internal/async/tasks"
	"github.com/libcluster-go/cluster/internal/tcpmesh/auth"
	"github.com/libcluster-go/cluster/internal/tcpmesh/link"
	"github.com/libcluster-go/cluster/internal/tcpmesh/peers"
	"github.com/libcluster-go/cluster/internal/tcpmesh/wire"
)

// Two nodes may dial each other at the same time. If each kept the connection that it finished
// first, they could choose different ones and lose both. So only one of them chooses:
//
//  1. The node with the smaller instance is the pair's decider. It has one slot for the pair.
//  2. A handshake takes the slot before the decider says yes, with its hello if it has dialled
//     and with its welcome otherwise (takeSlot).
//  3. While the slot is taken or the pair has a live link, the decider refuses other handshakes
//     as duplicates. Their diallers wait for the winner (awaitWinner).
//  4. The slot expires, so that a stalled handshake can't block the pair. If another one has
//     taken the slot since, the stalled one fails (lostSlot).
//  5. The other node has no slot. It accepts the connection that the decider has said yes to.

// slotTime is how long a handshake with a nearby node keeps its slot against others.
const slotTime = time.Second

// A slot belongs to the one handshake of a pair that may become its link. The zero slot is free.
type slot struct {
	owner   *auth.Session
	expires time.Time
}

// decides reports whether this node is the decider of its pair with an instance.
func (m *Mesh) decides(id wire.Instance) bool { return m.self.Load().Instance.Less(id) }

// takeSlot gives the pair's slot to a session, or refuses it. dead is the pair's old link, which
// hasn't answered a ping, or nil.
func (m *Mesh) takeSlot(s *auth.Session, dead *peers.Peer) error {
	id := s.Peer.Instance
	if !m.decides(id) {
		return nil
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	taken := time.Now().Before(m.slots[id].expires)
	linkedMeanwhile := m.peers.ByID[id] != nil && m.peers.ByID[id] != dead
	if taken || linkedMeanwhile {
		return refuse(codeDuplicate, "another connection between the two was faster")
	}

	// The time that this handshake has needed so far shows how far away or how busy the peer is.
	pace := max(s.RTT, time.Since(s.Began)/2)
	m.slots[id] = slot{owner: s, expires: time.Now().Add(link.ExtendTimeout(slotTime, pace))}
	return nil
}

// lostSlot reports whether another handshake has taken the session's slot. The caller holds mu.
func (m *Mesh) lostSlot(s *auth.Session) bool {
	return m.decides(s.Peer.Instance) && m.slots[s.Peer.Instance].owner != s
}

// releaseSlot frees the pair's slot if the session has it.
func (m *Mesh) releaseSlot(s *auth.Session) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.slots[s.Peer.Instance].owner == s {
		delete(m.slots, s.Peer.Instance)
		m.changed.Ring()
	}
}

// awaitWinner is for a dial that was refused as a duplicate. It returns the peer once the other
// connection is a link, or nil when it is time to dial again.
func (m *Mesh) awaitWinner(ctx context.Context, refused *auth.Session) (p *peers.Peer) {
	id := refused.Peer.Instance
	tasks.Await(ctx, &m.changed, link.ExtendTimeout(slotTime, refused.RTT), func() bool {
		m.mu.Lock()
		defer m.mu.Unlock()
		p = m.peers.ByID[id]
		winnerFailed := m.decides(id) && m.slots[id].owner == nil
		return p != nil || winnerFailed
	})
	return p
}
