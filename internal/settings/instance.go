package settings

import (
	"context"
	"crypto/rand"
	"errors"
	"sync"
)

// This file lets a strategy that registers nodes notice that two of them have the same address.

// ErrSharedAddress is the failure of such a strategy. It keeps a new node from joining.
var ErrSharedAddress = errors.New("another running node has registered this node's address")

type instanceKey struct{}

type instance struct {
	id   string
	life context.Context //nolint:containedctx // it is the instance's lifetime
	kept sync.Map
}

// WithInstance returns a context for all strategies of one supervisor. id is as long as a result of [rand.Text].
func WithInstance(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, instanceKey{}, &instance{id: id, life: ctx})
}

// Instance returns the ID from [WithInstance], or else a random one.
func Instance(ctx context.Context) string {
	if in, ok := ctx.Value(instanceKey{}).(*instance); ok {
		return in.id
	}
	return rand.Text()
}

// Kept lets a strategy, which is a plain value, remember something between two calls. It returns the first value that it
// got for this key and instance, and the context that was passed to [WithInstance]. Without an instance, it returns its
// own arguments.
func Kept[T any](ctx context.Context, key any, fresh *T) (_ *T, life context.Context) {
	in, ok := ctx.Value(instanceKey{}).(*instance)
	if !ok {
		return fresh, ctx
	}
	kept, _ := in.kept.LoadOrStore(key, fresh)
	return kept.(*T), in.life
}
