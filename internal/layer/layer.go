package layer

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/libcluster-go/cluster/internal/detail"
)

// A Layer has work that needs this node's links. The supervisor calls its methods from any goroutine, and calls may
// overlap.
type Layer interface {
	// Finish does the layer's part in one step of leaving the cluster. It returns nil at once if the layer has none.
	Finish(ctx context.Context, step Step) error
	// Describe adds the layer's part to a status. It must not block.
	Describe(st *detail.Status)
}

// A Step says what a node that leaves the cluster asks of its layers.
type Step int

// The steps. Drain, Remove and Stop come after the supervisor has waited for the singletons.
const (
	// Drain gives up the present work, until the context is done. The links stay, so more work may arrive.
	Drain Step = iota
	// ConfirmDrain follows a drain in which nothing has failed. It waits until the peers know that the work is gone.
	ConfirmDrain
	// Remove gives up the work before the links of a removed node end. The context ends if the node is listed again, or
	// stops. Nobody waits for a removal, so a layer logs its errors.
	Remove
	// Stop gives up the work permanently, before the links of a stopping node end. Each layer sets its own time limit.
	Stop
	// Hurry saves what it can without waiting for other work, because the process may exit when the context is done.
	// The stop goes on beside it.
	Hurry
	// Crash drops the work without telling anybody. Only tests take this step, through package clustertest.
	Crash
)

// ErrNotHandedOver is wrapped by the error of a layer whose handover has failed. The layer says what is left, in front
// of this text.
var ErrNotHandedOver = errors.New("not handed over")

// JoinDrainAndStop joins the errors of a drain and of the stop that has followed it. The stop tries the handover again,
// so if both report that it has failed, only the stop's report stays.
func JoinDrainAndStop(drainErr, stopErr error) error {
	if !errors.Is(stopErr, ErrNotHandedOver) {
		return errors.Join(drainErr, stopErr)
	}

	parts := []error{drainErr}
	if joined, ok := drainErr.(interface{ Unwrap() []error }); ok { // a drain joins the errors of its steps
		parts = slices.Clone(joined.Unwrap())
	}
	parts = slices.DeleteFunc(parts, func(err error) bool { return errors.Is(err, ErrNotHandedOver) })
	return errors.Join(append(parts, stopErr)...)
}

// A Level is a layer's place in a [Stack]. Work at one level may use the later ones, so they finish in this order.
type Level int

// The levels.
const (
	Routes   Level = iota // requests from clients: the router of package web
	Requests              // requests from peers: the mesh's responders, which include those of package rpc
	Values                // what the requests work on: the maps of package keyed, in keyed/internal/stores
	Presence              // the trackers of package presence, which only describe themselves
	levels
)

// A Stack holds a supervisor's layers, at most one at each level. The zero value has none.
type Stack struct {
	// Driver is nil unless a layer runs the supervisor.
	Driver atomic.Pointer[Driver]

	layers [levels]atomic.Pointer[Layer]
}

// Attach puts l at a level, if that is free. It returns the layer that is there now.
func (s *Stack) Attach(level Level, l Layer) Layer {
	s.layers[level].CompareAndSwap(nil, &l)
	return *s.layers[level].Load()
}

// Finish takes a step in one layer after the other, even if some fail.
func (s *Stack) Finish(ctx context.Context, step Step) error {
	var errs []error
	for l := range s.all {
		errs = append(errs, l.Finish(ctx, step))
	}
	return errors.Join(errs...)
}

// Describe adds each layer's part to a status.
func (s *Stack) Describe(st *detail.Status) {
	for l := range s.all {
		l.Describe(st)
	}
}

func (s *Stack) all(yield func(Layer) bool) {
	for level := range levels {
		if l := s.layers[level].Load(); l != nil && !yield(*l) {
			return
		}
	}
}

// A Driver is a call that starts and stops a supervisor in place of the program, as web.Serve does. The supervisor's
// Shutdown leaves the order of the stop to it.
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
}
