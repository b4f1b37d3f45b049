package settings

import (
	"context"
	"crypto/rand"
	"errors"
)

// This file lets a strategy that registers nodes notice that two of them have the same address.

// ErrSharedAddress is the failure of such a strategy. It keeps a new node from joining.
var ErrSharedAddress = errors.New("another running node has registered this node's address")

type instanceKey struct{}

// WithInstance returns a context for all strategies of one supervisor. id is as long as a result of [rand.Text].
func WithInstance(ctx context.Context, id string) context.Context {
	return context.WithValue(ctx, instanceKey{}, id)
}

// Instance returns the ID from [WithInstance], or else a random one.
func Instance(ctx context.Context) string {
	if id, ok := ctx.Value(instanceKey{}).(string); ok {
		return id
	}
	return rand.Text()
}
