package mesh

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/peers"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// This file manages links after admit, and has the methods that report on them.

// read runs a link's reader, and drops the peer when that ends.
func (m *Mesh) read(p *peers.Peer) {
	var err error
	defer func() { m.readEnded(p, err) }() // also if an inline handler calls runtime.Goexit
	err = p.Link.Read(func(t wire.Type, payload []byte) error { return m.handleFrame(p, t, payload) })
}

func (m *Mesh) readEnded(p *peers.Peer, err error) {
	defer p.Session.Raw.Close() // last, so the peer is down here when its own Close returns
	reason := ReasonLost
	switch refusal, ok := errors.AsType[*wire.Refusal](err); {
	case m.ctx.Err() != nil:
		reason = ReasonClosed
	case ok && Code(refusal.Code) == CodeUnwanted:
		reason = ReasonUnwanted
	case ok && Code(refusal.Code) == CodeLeft && p.Link.Settled():
		reason = ReasonLeft
	case errors.Is(err, ErrProtocol):
		m.log.Limited(slog.LevelWarn, "a peer broke the protocol", string(p.Node), "node", p.Node, "error", err)
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.peers.ByID[p.Instance] == p {
		m.drop(p, reason, &RefusedError{})
	}
}

// handleFrame handles the frames that are about the cluster and not about one link.
func (m *Mesh) handleFrame(p *peers.Peer, t wire.Type, payload []byte) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.peers.ByID[p.Instance] != p {
		return nil
	}
	defer m.watchers.Send()
	switch t {
	case wire.TypeDigest:
		m.view.TakeDigest(p.Instance, payload)
	case wire.TypePeers:
		return m.view.TakeList(p.Instance, payload)
	case wire.TypeRemoved:
		return m.takeRemoved(p, payload)
	case wire.TypeChallenge:
		p.Link.Control(wire.TypeReproof, p.Session.Prove(payload))
	case wire.TypeReproof:
		p.Session.Verify(payload)
	case wire.TypeMeta:
		return m.takeRecord(p, payload)
	case wire.TypeRelay:
		return m.view.TakeRelay(p.Instance, payload)
	case wire.TypeSync:
		m.view.TakeSync(p.Instance, payload, m.sendControl)
	case wire.TypeSynced:
		m.view.TakeSynced(p.Instance, payload)
		m.changed.Ring()
	default: // part of the handshake
	}
	return nil
}

// drop is the only way in which a peer goes down. The peer is told why. The caller holds mu.
func (m *Mesh) drop(p *peers.Peer, reason Reason, why *RefusedError) {
	cause := ErrDown
	if m.ctx.Err() != nil {
		cause = context.Cause(m.ctx)
	}

	m.peers.Remove(p, reason == ReasonLeft || reason == ReasonUnwanted)
	m.view.Set(p.Instance, "")
	switch reason {
	case ReasonLost, ReasonSilent, ReasonClosed: // its streams may still work
	case ReasonLeft:
		m.streams.Left(p.Instance)
	default:
		m.streams.Cut(cause, func(h *wire.Hello) bool { return h.Instance == p.Instance })
	}
	p.Link.Close(cause, why.wire())
	m.topics.LinkDown(p.Hello, p.Link, reason == ReasonLeft || reason == ReasonClosed)
	m.log.Debug("peer down", "node", p.Node, "reason", string(reason))
	m.publish(PeerDown{describe(p), reason})
}

// checkLink drops a peer that is silent or whose credentials have expired. The caller holds mu.
func (m *Mesh) checkLink(p *peers.Peer, interval time.Duration) {
	proofOverdue := p.Session.Challenge(p.Link.Control)
	silence := p.Link.Tick(interval, m.cfg.Heartbeat)

	switch {
	case proofOverdue:
		m.drop(p, ReasonSecret, refuse(CodeSecret, "the secret that you have proved is no longer valid"))
	case p.Session.Expired():
		m.log.Limited(slog.LevelWarn, "ending a link whose certificate has expired", string(p.Node), "node", p.Node, "not_after", p.Session.NotAfter)
		m.drop(p, ReasonExpired, refuseExpired(p.Session))
	case silence >= m.cfg.DownAfter:
		m.drop(p, ReasonSilent, refuse(CodeSilent, "nothing was heard from you"))
	}
}

// checkLinks checks all links and streams, and reports lasting disagreement.
func (m *Mesh) checkLinks(interval time.Duration) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range m.peers.ByID {
		m.checkLink(p, interval)
	}
	m.tickCredit(interval)
	m.streams.CutOrphans(ErrDown, func(id wire.Instance) bool { return m.peers.ByID[id] != nil })
	before := m.view.Diverged
	if m.cfg.DivergedAfter > 0 {
		m.view.Check(m.cfg.DivergedAfter, m.cfg.Heartbeat)
	}
	switch now := m.view.Diverged; now {
	case before:
	case nil:
		if len(m.peers.ByID) > 0 { // a node without peers agrees trivially
			m.log.Info("the nodes agree again about which of them are linked")
		}
		m.publish(Converged{})
	default:
		if before == nil {
			m.log.Warn("the nodes don't agree about which of them are linked", "apart", now.Apart[:min(len(now.Apart), 64)], "differ", now.Differ)
		}
		m.publish(Diverged{now.Apart, now.Differ})
	}
}

// updatePeers sends the peers what has changed about this node's links and record.
func (m *Mesh) updatePeers() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.dialer.Busy() && m.view.Schedule() {
		return // more links are about to come up
	}
	m.view.Flush(m.sendControl)
}

// publish sends an event and wakes all waiters. The caller holds mu, which keeps events in order.
func (m *Mesh) publish(e Event) {
	m.events.Publish(nil, e)
	m.changed.Ring()
	m.watchers.Send()
}

// snapshot returns a Snapshot. The caller holds mu.
func (m *Mesh) snapshot() Event {
	var s Snapshot
	for _, p := range m.peers.ByID {
		s.Peers = append(s.Peers, describe(p))
	}
	slices.SortFunc(s.Peers, func(a, b Peer) int { return cmp.Compare(a.Node, b.Node) })
	if d := m.view.Diverged; d != nil {
		s.Diverged = &Diverged{d.Apart, d.Differ}
	}
	return s
}

// describe returns a peer as users see it. The caller holds mu.
func describe(p *peers.Peer) Peer {
	return Peer{
		Node: p.Node, Addrs: slices.Clone(p.Addrs), Instance: p.Instance.String(), Meta: maps.Clone(p.Latest.Meta), State: p.Latest.CurrentState(),
		RTT: p.Link.RTT(), Since: p.Link.Since, RemoteAddr: p.Session.Raw.RemoteAddr().String(), Dialled: p.Session.Dialled,
		Version: p.CommonVersion(p.Session.Sent),
	}
}

// locked calls f with the mesh's mu held.
func locked[T any](m *Mesh, f func() T) T {
	m.mu.Lock()
	defer m.mu.Unlock()
	return f()
}

func (m *Mesh) peer(id wire.Instance) *peers.Peer {
	return locked(m, func() *peers.Peer { return m.peers.ByID[id] })
}

func (m *Mesh) peerAt(addr string) *peers.Peer {
	return locked(m, func() *peers.Peer { return m.peers.ByAddr[addr] })
}

// allPeers returns a slice that must not be changed.
func (m *Mesh) allPeers() []*peers.Peer {
	return locked(m, m.peers.All)
}

// Peers returns the peers that are up, sorted by node.
func (m *Mesh) Peers() []Peer { return locked(m, m.snapshot).(Snapshot).Peers }

// Events returns a channel that delivers a [Snapshot], and then an event whenever a peer comes up,
// changes or goes down. The channel is closed when ctx is done or the mesh is closed. A reader that
// falls behind by more than 256 events gets [Lagged] and a new Snapshot.
func (m *Mesh) Events(ctx context.Context) <-chan Event {
	return locked(m, func() <-chan Event { return m.events.Subscribe(ctx) })
}

// Links returns the current links, one for each linked node, in no particular order.
func (m *Mesh) Links() []transport.Link {
	m.mu.Lock()
	defer m.mu.Unlock()
	names := m.peers.Aliases()
	links := make([]transport.Link, 0, len(m.peers.ByID))
	for id, p := range m.peers.ByID {
		links = append(links, transport.Link{Node: p.Node, Names: names[p], Instance: id.String(), Since: p.Link.Since, RTT: p.Link.RTT()})
	}
	return links
}

// Changed returns a channel that receives a value whenever the result of Self, Links, Reported,
// RemovedBy, Departed or Agreement changes, until ctx is done. It is never closed.
func (m *Mesh) Changed(ctx context.Context) <-chan struct{} { return m.watchers.Subscribe(ctx) }

// Reported returns the nodes that peers are linked with, except this one. It implements
// [transport.Reporter].
func (m *Mesh) Reported() []transport.Link { return locked(m, m.view.Reported) }

// Pending implements [transport.PendingReporter].
func (m *Mesh) Pending() []transport.Node { return locked(m, m.view.Pending) }

// Agreement implements [transport.AgreementReporter].
func (m *Mesh) Agreement() transport.Agreement { return locked(m, m.view.Agreement) }

// Departed reports whether the last link with n ended on purpose: n closed its mesh, or either
// side called Disconnect. It implements [transport.DepartureReporter].
func (m *Mesh) Departed(n transport.Node) bool {
	return locked(m, func() bool { return m.peers.Departed[peers.Canonical(n).Addr()] })
}

// Disconnect ends the link and the streams with n, which is told that it is unwanted. n is
// refused from now on, even if it isn't linked at the moment, until Connect is called for it or
// it restarts. If n isn't linked, the ban is for the next instance that shows up at its address.
func (m *Mesh) Disconnect(_ context.Context, n transport.Node) error {
	m.mu.Lock()
	defer m.mu.Unlock()
	linked, addrs := m.peers.Ban(peers.Canonical(n))
	for _, p := range linked {
		m.drop(p, ReasonUnwanted, refuse(CodeUnwanted, "disconnected by %s", m.Self()))
	}
	m.streams.Cut(ErrDown, func(h *wire.Hello) bool { return m.peers.ByID[h.Instance] == nil && slices.ContainsFunc(addrs, h.Has) })
	return nil
}
