package contract

import "context"

type dialsKey struct{}

// WithDials returns a context for one of n dials that begin together. A transport can then pace all of them, including
// the first ones, which it couldn't tell from a few dials otherwise.
func WithDials(ctx context.Context, n int) context.Context {
	return context.WithValue(ctx, dialsKey{}, n)
}

// Dials returns how many dials begin together with that of ctx, counting that dial itself.
func Dials(ctx context.Context) int {
	n, _ := ctx.Value(dialsKey{}).(int)
	return max(n, 1)
}
