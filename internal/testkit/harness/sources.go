package harness

import (
	"context"
	"errors"
	"sync"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy"
)

// Errors for a Source.
var (
	ErrSource = errors.New("the source can't be asked")
	ErrPanic  = errors.New("panic instead")
)

// Nodes returns its arguments as a slice.
func Nodes(n ...cluster.Node) []cluster.Node { return n }

// List returns a complete answer.
func List(n ...cluster.Node) cluster.Answer { return cluster.Answer{Nodes: n, Complete: true} }

// Hint returns a partial answer.
func Hint(n ...cluster.Node) cluster.Answer { return cluster.Answer{Nodes: n} }

// Failure returns the answer of a failed lookup.
func Failure() cluster.Answer { return cluster.Answer{Err: ErrSource} }

// A Source is a strategy that the test controls.
type Source struct {
	End chan error // makes Run return, or panic for ErrPanic

	mu   sync.Mutex
	d    cluster.Discovery
	runs int
}

// NewSource returns a source that hasn't answered.
func NewSource() *Source { return &Source{End: make(chan error)} }

// Run implements [cluster.Strategy].
func (s *Source) Run(ctx context.Context, d cluster.Discovery) error {
	s.mu.Lock()
	s.d = d
	s.runs++
	s.mu.Unlock()
	select {
	case err := <-s.End:
		if errors.Is(err, ErrPanic) {
			panic("test panic")
		}
		return err
	case <-ctx.Done():
		return nil
	}
}

// Report reports answers once Run has been called.
func (s *Source) Report(answers ...cluster.Answer) {
	synctest.Wait()
	s.mu.Lock()
	d := s.d
	s.mu.Unlock()
	for _, a := range answers {
		d.Report(a)
		synctest.Wait()
	}
}

// KeepOnly lists only the nodes that stay, and waits until the others are delisted.
func (s *Source) KeepOnly(stay ...cluster.Node) {
	s.Report(List(stay...))
	time.Sleep(RemoveGrace)
	synctest.Wait()
}

// Ran returns how often Run was called.
func (s *Source) Ran() int {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.runs
}

// RunFunc is a strategy that is a function.
type RunFunc func(ctx context.Context, d cluster.Discovery) error

// Run implements [cluster.Strategy].
func (f RunFunc) Run(ctx context.Context, d cluster.Discovery) error { return f(ctx, d) }

// Hosts is a strategy that lists the same nodes forever.
type Hosts []cluster.Node

// Run implements [cluster.Strategy].
func (h Hosts) Run(_ context.Context, d cluster.Discovery) error {
	d.Report(cluster.Answer{Nodes: h, Complete: true})
	return nil
}

// Polls returns a strategy that gives the same answer once a minute.
func Polls(a cluster.Answer) cluster.Strategy {
	return strategy.Poller{Interval: time.Minute, Lookup: func(context.Context, cluster.Discovery) cluster.Answer { return a }}
}
