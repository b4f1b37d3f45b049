package linkapi

import "context"

// Params are what the supervisor tells the mesh about a call. They travel in the context, because the call may pass
// through a topology's functions, whose signatures have no room for them. A program's own call has the zero Params.
type Params struct {
	// Call says which kind of topology is calling. It's nil unless the call passes through a topology's functions.
	Call *Call

	// Dials is how many dials begin together with this one, counting itself. Zero means one. The mesh starts a few dials
	// immediately, but queues many. Each dial has its own goroutine, so without this number, the first of a hundred dials
	// would look like one of a few.
	Dials int

	// MayBeReused means that another service may have taken the dialed address. The mesh then connects only to a node
	// whose [Link.Service] is Service or the mesh's own.
	MayBeReused bool
	Service     uint64
}

type paramsKey struct{}

// WithParams returns a context that carries p. It replaces all earlier Params, so start from [ParamsOf] to change only
// some of them.
func WithParams(ctx context.Context, p Params) context.Context {
	return context.WithValue(ctx, paramsKey{}, p)
}

// ParamsOf returns what [WithParams] has put into ctx, or the zero Params.
func ParamsOf(ctx context.Context) Params {
	p, _ := ctx.Value(paramsKey{}).(Params)
	return p
}
