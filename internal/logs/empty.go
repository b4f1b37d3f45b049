package logs

import "context"

// The supervisor warns if discovery finds no other node. DNS has a better warning, which names the query and the
// server. These functions keep one mistake from causing both.

type emptyKey struct{}

// OnEmptyWarning returns a context for a strategy's Run, with which [WarnedOfEmpty] calls f.
func OnEmptyWarning(ctx context.Context, f func()) context.Context {
	return context.WithValue(ctx, emptyKey{}, f)
}

// WarnedOfEmpty tells the supervisor, if there is one, that a strategy has warned that it finds no nodes.
func WarnedOfEmpty(ctx context.Context) {
	if f, ok := ctx.Value(emptyKey{}).(func()); ok {
		f()
	}
}
