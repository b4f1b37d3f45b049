package memory

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/libcluster-go/cluster/transport"
)

var errClosed = errors.New("memory: this node is closed")

// SetMeta replaces the metadata that the other members see.
func (t *Transport) SetMeta(meta map[string]string) {
	t.net.mu.Lock()
	defer t.net.mu.Unlock()
	t.meta = maps.Clone(meta)
	t.net.changes.Send()
}

// Announce implements [transport.Announcer]. A node without a supervisor stays joining,
// unless the test calls Announce for it.
func (t *Transport) Announce(a transport.Announcement) error {
	t.net.mu.Lock()
	defer t.net.mu.Unlock()
	if t.closed() {
		return errClosed
	}

	a.Claims = slices.Clone(a.Claims)
	t.announced = a
	t.net.changes.Send()
	return nil
}

// Members implements [transport.Announcer].
func (t *Transport) Members() (members []transport.Member, claims []transport.Claim) {
	t.net.mu.Lock()
	defer t.net.mu.Unlock()

	nodes := map[*Transport]bool{t: true}
	for peer := range t.links {
		nodes[peer] = true
		for other := range peer.links {
			nodes[other] = true
		}
	}

	for n := range nodes {
		members = append(members, transport.Member{
			Node: n.self, Instance: n.instance, Self: n == t, Linked: n == t || !t.links[n].IsZero(),
			State: n.announced.State, Identity: n.announced.Identity, Meta: maps.Clone(n.meta),
		})
		if n != t {
			claims = append(claims, n.announced.Claims...)
		}
	}
	return members, claims
}

// Sync implements [transport.Announcer]. It never waits, because all nodes see an
// announcement immediately.
func (t *Transport) Sync(ctx context.Context) error {
	t.net.mu.Lock()
	defer t.net.mu.Unlock()
	if t.closed() {
		return errClosed
	}
	return context.Cause(ctx)
}

// closed reports whether the node has left the network. The caller holds the network's mu.
func (t *Transport) closed() bool { return t.net.nodes[t.self.Addr()] != t }
