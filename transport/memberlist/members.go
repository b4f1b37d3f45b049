package memberlist

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"time"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// With these limits in bytes, a profile fits into memberlist's MetaMaxSize of 512.
const (
	maxMeta     = 400
	maxIdentity = 64
)

var _ transport.Announcer = (*Transport)(nil)

// SetMeta replaces [Config.Meta] while the node runs. Each call sends a packet to every member,
// so it suits data that rarely changes. The error says what is too large, or wraps
// [mesh.ErrClosed]; nothing is changed then.
func (t *Transport) SetMeta(meta map[string]string) error {
	size := 0
	for key, value := range meta {
		size += len(key) + len(value) + 4
	}
	if size > maxMeta {
		return fmt.Errorf("memberlist: Meta has %d bytes, counting 4 more for each key; want at most %d", size, maxMeta)
	}

	return t.updateProfile(func(p *profile) { p.meta = maps.Clone(meta) })
}

// Announce implements [transport.Announcer]. It refuses claims with [errors.ErrUnsupported].
func (t *Transport) Announce(a transport.Announcement) error {
	if len(a.Claims) > 0 {
		return fmt.Errorf("memberlist: gossip can't confirm that all members have seen a singleton's claim; use a mesh, or a lease in a database: %w", errors.ErrUnsupported)
	}
	if len(a.Identity) > maxIdentity {
		return fmt.Errorf("memberlist: the identity %q has %d bytes; want at most %d", a.Identity, len(a.Identity), maxIdentity)
	}

	return t.updateProfile(func(p *profile) { p.state, p.identity = a.State, a.Identity })
}

// Members implements [transport.Announcer]. All members count as linked, and there are no claims.
func (t *Transport) Members() ([]transport.Member, []transport.Claim) {
	t.mu.Lock()
	defer t.mu.Unlock()

	self := t.profile.member(t.self, t.instance)
	self.Self = true
	if t.ctx.Err() != nil {
		self.State = transport.Stopping
		return []transport.Member{self}, nil
	}

	members := []transport.Member{self}
	for m := range t.table.peers(t.self) {
		members = append(members, m.profile.member(m.Node, m.Instance))
	}
	return members, nil
}

func (p profile) member(n transport.Node, instance string) transport.Member {
	return transport.Member{Node: n, Instance: instance, State: p.state, Identity: p.identity, Meta: maps.Clone(p.meta), Linked: true}
}

// Sync implements [transport.Announcer]. It sends the announcement to each member, but doesn't
// wait for a confirmation.
func (t *Transport) Sync(ctx context.Context) error {
	if err := t.checkOpen(ctx); err != nil {
		return fmt.Errorf("memberlist: %w", err)
	}

	t.sendProfile()
	return nil
}

func (t *Transport) updateProfile(update func(*profile)) (err error) {
	t.change(func() {
		if t.ctx.Err() != nil {
			err = fmt.Errorf("memberlist: %w", mesh.ErrClosed)
			return
		}
		update(&t.profile)
		t.profile.version++
		wake(t.updated)
	})
	return err
}

// publishProfile tells the members of each change of the profile, until the node is closed.
func (t *Transport) publishProfile() {
	for {
		select {
		case <-t.updated:
			t.sendProfile()
			_ = t.list.UpdateNode(time.Nanosecond) // start the gossip, but don't wait for it
		case <-t.ctx.Done():
			return
		}
	}
}

// sendProfile sends the profile straight to each member. Gossip alone takes several rounds, and
// a member that it misses waits half a minute or more for the next exchange of whole lists.
func (t *Transport) sendProfile() {
	t.mu.Lock()
	packet := encodeFields(kindProfile, t.instance, string(t.profile.encode()))
	t.mu.Unlock()

	_, _ = t.sendToAll(packet) // gossip makes up for a lost packet
}
