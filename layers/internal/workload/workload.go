// Package workload has what the layers of one node share: its singletons, and the order in which they give up their work.
//
// A [Workload] is the supervisor's [layer.Hook], and stop.go has that order. The first use of any layer attaches it,
// except that package presence has no work to give up and never does.
package workload

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"

	"github.com/libcluster-go/cluster/internal/diagnostics"
	"github.com/libcluster-go/cluster/internal/layer"
	"github.com/libcluster-go/cluster/layers/internal/election"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// A Workload is all that the layers do on one node.
type Workload struct {
	// Singletons are those that this node offers. The set also finds the singletons of other nodes.
	Singletons *election.Set

	// The layers that take part in a stop put themselves here.
	Routes    layer.Slot[Routes]
	Values    layer.Slot[Values]
	Schedules layer.Slot[Schedules]
	Driver    atomic.Pointer[Driver]

	core   *layer.Core
	driven sync.Once
}

// Of returns a node's Workload. The first call attaches it, which may be at any time, even during or after the stop.
func Of(core *layer.Core) *Workload {
	w, isAttached := core.Layers.Hook().(*Workload)
	if !isAttached {
		w = layer.Attach(core.Layers, &Workload{Singletons: election.NewSet(core.Members.Loop()), core: core})
		core.Layers.SetHook(w)
	}

	// The hook comes before the election. A stop announces itself, and then looks for the hook. If it finds none, the
	// set learns from Drive that the node is stopping, and so starts no singleton that the stop would overlook.
	w.driven.Do(func() { core.Members.Drive(w.Singletons) })
	return w
}

// IsClosing reports whether a node has a [Driver] that's closing. Unlike [Of], it attaches nothing.
func IsClosing(core *layer.Core) bool {
	w, _ := core.Layers.Hook().(*Workload)
	return w != nil && w.Driver.Load() != nil && w.Driver.Load().Closing.Load()
}

// AddStatus implements [layer.Layer].
func (w *Workload) AddStatus(st *diagnostics.Status) { w.Singletons.AddFailures(st.Singletons) }

// Discard implements [layer.Hook].
func (w *Workload) Discard() {
	if values := w.Values.Get(); values != nil {
		values.Close()
	}
}

// Failed implements [layer.Hook].
func (w *Workload) Failed() bool { return w.Driver.Load().Failed }

// Routes is the router of package web.
type Routes interface {
	// Suspend refuses to forward new requests until ctx is done. It returns once those in flight have been answered.
	Suspend(ctx context.Context)
}

// Values are the maps of package keyed.
type Values interface {
	// HandOff moves the present values to other nodes, until ctx is done. Calls on this node may fetch them back.
	HandOff(ctx context.Context) error
	// Seal keeps values from being fetched back. That lasts unless this node was removed and is listed again.
	Seal()
	// FinalHandoff seals the maps, hands over the values, and reports those that are left as lost. If ctx is
	// canceled before its deadline, nothing is lost, and the values keep moving.
	FinalHandoff(ctx context.Context) error
	// ConfirmHandoff waits until the peers know that this node has no more values.
	ConfirmHandoff(ctx context.Context) error
	// Close drops the values that are left, without telling anybody. It may be called again.
	Close()
}

// Schedules are the scheduled jobs of package singleton.
type Schedules interface {
	// ReportDropped logs the runs that no node will make once this one has stopped. It takes up to a second.
	ReportDropped()
}

// ErrNotHandedOver is wrapped by the error of a layer whose handoff has failed. The layer says what is left, in front
// of this text.
var ErrNotHandedOver = errors.New("not handed off")

// A Driver is a call that starts and stops a supervisor in place of the program, as web.Serve does. The supervisor's
// Stop and Shutdown leave the order of the stop to it.
type Driver struct {
	// Name names the call in errors.
	Name string
	// End makes the call begin its graceful stop, and doesn't wait for that. A cause that isn't nil says why it fails.
	End context.CancelCauseFunc
	// Done is closed when the call returns.
	Done <-chan struct{}
	// Result is what the call returns. It is set before Done is closed.
	Result error
	// Failed reports that the call couldn't serve, as opposed to an error in its stop. It is set before Done is closed.
	Failed bool
	// Closing is set once the call refuses new clients, and only waits for its last handlers. If all other members are
	// stopping too, a handler that waited for an owner would use up the time of the stop. That is why the routes of
	// package web, and the calls of package rpc, then give up.
	Closing atomic.Bool
}

// A Runner is the supervisor that runs a singleton. Package rpc finds it in the singleton's context.
type Runner interface {
	layer.Supervisor
	Mesh() *mesh.Mesh
}

type runnerKey struct{}

// NewContext returns a context that carries r.
func NewContext(ctx context.Context, r Runner) context.Context {
	return context.WithValue(ctx, runnerKey{}, r)
}

// RunnerOf returns the runner that ctx carries, or nil.
func RunnerOf(ctx context.Context) Runner {
	r, _ := ctx.Value(runnerKey{}).(Runner)
	return r
}
