package settings

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
)

// SharedSecrets holds the secrets of a transport, so that gossip can follow when they change. A strategy doesn't know
// the transport, so the supervisor passes them in the context of Run. Its methods may be called from any goroutine.
type SharedSecrets struct {
	first, current atomic.Pointer[[]string] // package fmt can't follow these pointers
}

// NewSharedSecrets returns a holder with the secrets of the transport's configuration.
func NewSharedSecrets(secrets []string) *SharedSecrets {
	s := new(SharedSecrets)
	s.Set(secrets)
	s.first.Store(s.current.Load())
	return s
}

// Set replaces the secrets.
func (s *SharedSecrets) Set(secrets []string) {
	copies := make([]string, len(secrets))
	for i, secret := range secrets {
		copies[i] = strings.Clone(secret) // Fiber and fasthttp overwrite their strings
	}
	s.current.Store(&copies)
}

// Get returns the current secrets, which the caller must not change.
func (s *SharedSecrets) Get() []string { return *s.current.Load() }

type sharedKey struct{}

// A SecretSharer is a transport whose secrets can change.
type SecretSharer interface {
	Secrets() *SharedSecrets
}

// WithSecrets returns a context in which [SharedWith] finds the secrets of a transport, if that is a [SecretSharer].
func WithSecrets(ctx context.Context, transport any) context.Context {
	if t, ok := transport.(SecretSharer); ok {
		return context.WithValue(ctx, sharedKey{}, t.Secrets())
	}
	return ctx
}

// ErrNoSecret means that a strategy lacks only a secret, and would take the transport's. Its Validate can't know
// whether there is one, so the supervisor overlooks this error if the mesh has secrets.
var ErrNoSecret = errors.New("there is no secret")

// InitialSecrets returns the secrets with which the transport in ctx has started, or nil. The caller must not change
// them.
func InitialSecrets(ctx context.Context) []string {
	if s, ok := ctx.Value(sharedKey{}).(*SharedSecrets); ok {
		return *s.first.Load()
	}
	return nil
}

// SharedWith returns the transport's secrets from ctx, so that the caller can follow their changes. It returns nil if
// secrets are neither the transport's initial nor its current ones, because the caller then has its own.
func SharedWith(ctx context.Context, secrets []string) *SharedSecrets {
	s, ok := ctx.Value(sharedKey{}).(*SharedSecrets)
	if ok && (slices.Equal(secrets, *s.first.Load()) || slices.Equal(secrets, s.Get())) {
		return s
	}
	return nil
}
