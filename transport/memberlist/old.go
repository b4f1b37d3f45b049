package memberlist

import (
	"context"
	"maps"

	"github.com/libcluster-go/cluster/transport"
)

// Snapshot and Monitor replace the methods in this file.

// Links implements [transport.Transport].
func (t *Transport) Links() []transport.Link { return t.Snapshot().Links }

// Changed implements [transport.Transport].
func (t *Transport) Changed(ctx context.Context) <-chan struct{} { return t.subscribe(ctx) }

// Departed reports whether the last link with n ended because n called Close.
func (t *Transport) Departed(n transport.Node) bool { return t.Snapshot().Ended[n.Addr()].OnPurpose }

// Members implements [transport.Announcer].
func (t *Transport) Members() (members []transport.Member, _ []transport.Claim) {
	for _, r := range t.Snapshot().Records {
		r.Meta = maps.Clone(r.Meta)
		members = append(members, r.Member)
	}
	return members, nil
}

// Sync implements [transport.Announcer].
func (t *Transport) Sync(ctx context.Context) error {
	_, err := t.sync(ctx)
	return err
}
