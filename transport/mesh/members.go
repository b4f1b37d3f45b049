package mesh

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/peers"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// Announce implements [transport.Announcer] for the supervisor. It accepts up to 1,024 claims,
// and none with Config.NoPeerExchange. After Close, it returns [ErrClosed].
func (m *Mesh) Announce(a transport.Announcement) error {
	switch {
	case !wire.ValidState(a.State):
		return fmt.Errorf("mesh: can't announce the state %q; want joining, ready or stopping", a.State)
	case len(a.Identity) > wire.MaxIdentity:
		return fmt.Errorf("mesh: can't announce an identity of %d bytes; want at most %d", len(a.Identity), wire.MaxIdentity)
	case len(a.Claims) > wire.MaxClaims:
		return fmt.Errorf("mesh: can't announce %d singletons on one node; want at most %d", len(a.Claims), wire.MaxClaims)
	case len(a.Claims) > 0 && m.cfg.NoPeerExchange:
		return fmt.Errorf("mesh: with Config.NoPeerExchange, both ends of a cut link would run a singleton; leave it unset: %w", errors.ErrUnsupported)
	}

	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ctx.Err() != nil {
		return context.Cause(m.ctx)
	}

	m.topics.SetJoining(a.State == transport.NotReady && (a.Reason == "" || a.Reason == transport.Joining))
	record := m.self.Load().Record
	if record.CurrentState() == a.State && record.Identity == a.Identity && slices.Equal(record.Claims, a.Claims) {
		return nil
	}

	becomesReady := record.CurrentState() == transport.NotReady && a.State == transport.Ready
	record.State, record.Identity, record.Claims = a.State, a.Identity, slices.Clone(a.Claims)
	m.setRecord(record)

	// If a digest is already scheduled, the change to ready is sent with it. Hurrying would send
	// that digest while links are still changing, and another would have to follow.
	if !becomesReady || !m.view.Scheduled() {
		m.view.Hurry()
	}
	return nil
}

// Members implements [transport.Announcer] for the supervisor. Programs call
// cluster.Supervisor.Members instead.
func (m *Mesh) Members() ([]transport.Member, []transport.Claim) {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.view.Members()
}

// Sync implements [transport.Announcer] for the supervisor. It takes one round trip, or
// Config.DownAfter if a peer is silent. Its error is [ErrClosed] or the cause of ctx.
func (m *Mesh) Sync(ctx context.Context) error {
	round := locked(m, m.view.BeginSync)
	defer func() {
		m.mu.Lock()
		defer m.mu.Unlock()
		m.view.EndSync()
	}()

	for {
		changed := m.changed.Wait()
		if locked(m, func() bool { return m.view.Synced(round) }) {
			return context.Cause(m.ctx) // a closed mesh has no peers to wait for
		}

		select {
		case <-changed:
		case <-m.ctx.Done():
			return context.Cause(m.ctx)
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

// setRecord replaces this node's record. The caller holds mu, and schedules sending it.
func (m *Mesh) setRecord(record wire.Record) {
	self := *m.self.Load()
	record.Revision = self.Revision + 1
	self.Record = record

	m.self.Store(&self)
	m.view.SetRecord(self.Instance, &self.Record)
	m.watchers.Send()
}

// announceStopping tells the peers immediately that this node is stopping.
func (m *Mesh) announceStopping() {
	m.mu.Lock()
	defer m.mu.Unlock()

	if record := m.self.Load().Record; record.State != transport.Stopping {
		record.State = transport.Stopping
		m.setRecord(record)
	}
	m.view.Flush(m.sendControl)
}

// takeRecord handles the payload of a peer's meta frame. The caller holds mu.
func (m *Mesh) takeRecord(p *peers.Peer, payload []byte) error {
	record, err := wire.DecodeRecord(payload)
	if err != nil {
		return err
	}

	before := p.Latest
	p.Latest = record
	m.view.SetRecord(p.Instance, record)
	if record.CurrentState() != before.CurrentState() || !maps.Equal(record.Meta, before.Meta) {
		m.publish(PeerChanged{describe(p)})
	}
	return nil
}

// sendControl is the mesh's view.Sender. The caller holds mu.
func (m *Mesh) sendControl(to wire.Instance, t wire.Type, payload []byte) {
	m.peers.ByID[to].Link.Control(t, payload)
}
