// Package reconcile keeps the links of transports in step with their sources.
//
// Package membership makes the decisions. This package adds the clock, the lock and the
// goroutines: one loop for each transport, and one goroutine for each call of Connect or
// Disconnect. It never calls a transport or an error's methods while it holds the lock.
package reconcile

import (
	"context"
	"log/slog"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/libcluster-go/cluster/internal/calls"
	"github.com/libcluster-go/cluster/internal/membership"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/transport"
)

// Config sets up a [Set].
type Config struct {
	// Default is the transport that is watched even while it has no source. It may be nil.
	Default transport.Transport
	// Timing applies to peers that no source lists.
	Timing membership.Timing
	// ConnectTimeout limits Connect and Disconnect.
	ConnectTimeout time.Duration
	// Advice explains an error of Connect.
	Advice func(error) string
	// Calls runs all goroutines.
	Calls *calls.Calls

	// Publish is called after each step, even one without events. Like Log, it is used
	// under the lock, so it must neither block nor run user code.
	Publish func(...status.Event)
	Log     *slog.Logger
}

// A Set has a reconciler for each transport that is in use.
type Set struct {
	cfg Config
	ctx context.Context //nolint:containedctx // ends all reconcilers

	mu          sync.Mutex // also guards the reconcilers' tables and results
	reconcilers []*reconciler
}

// New returns a set that works until ctx is done.
func New(ctx context.Context, cfg Config) *Set {
	s := &Set{cfg: cfg, ctx: ctx}
	if cfg.Default != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.reconcilerOf(cfg.Default)
	}
	return s
}

// ListedInPool reports whether a source of any pooled transport lists a node.
func (s *Set) ListedInPool(n transport.Node) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.listedInPool(n)
}

func (s *Set) listedInPool(n transport.Node) bool {
	return slices.ContainsFunc(s.reconcilers, func(r *reconciler) bool { return r.pooled && r.table.Lists(n) })
}

// Add adds a source to a transport. pooled marks a transport that may hold the same connections
// as other pooled ones; none of them disconnects a node that another lists.
func (s *Set) Add(name string, timing membership.Timing, t transport.Transport, pooled bool) *Source {
	s.mu.Lock()
	defer s.mu.Unlock()

	src := &Source{s.reconcilerOf(t), membership.NewSource(name, timing)}
	src.reconciler.pooled = pooled
	src.reconciler.table.Add(time.Now(), src.listings)
	return src
}

// reconcilerOf finds or starts the reconciler of a transport. The caller holds mu.
func (s *Set) reconcilerOf(t transport.Transport) *reconciler {
	for _, r := range s.reconcilers {
		if r.transport == t {
			return r
		}
	}

	r := &reconciler{set: s, transport: t, dials: map[transport.Node]context.CancelFunc{}}
	_, hasReports := t.(transport.Reporter)
	r.table = membership.New(membership.Config{
		Transport: t, HasReports: hasReports, Timing: s.cfg.Timing, ConnectTimeout: s.cfg.ConnectTimeout,
		Random: rand.Float64, WantedElsewhere: r.wantedElsewhere,
	})
	s.reconcilers = append(s.reconcilers, r)
	s.cfg.Calls.Go(func() { r.run(s.ctx) })
	return r
}

func (s *Set) current() []*reconciler {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.reconcilers)
}

// Transports returns the transports in the order of their first use, beginning with the default.
func (s *Set) Transports() []transport.Transport {
	var all []transport.Transport
	for _, r := range s.current() {
		all = append(all, r.transport)
	}
	return all
}

// A Source is one topology's part in a [Set]. Its methods are those of [membership.Source], but
// may be called from any goroutine.
type Source struct {
	reconciler *reconciler
	listings   *membership.Source
}

// Update takes an answer whose nodes are in canonical form.
func (s *Source) Update(a strategy.Answer) {
	s.reconciler.change(func() { s.listings.Update(time.Now(), a) })
}

// Inherit hands the nodes to another strategy.
func (s *Source) Inherit(t membership.Timing) { s.reconciler.change(func() { s.listings.Inherit(t) }) }

// Finish makes the strategy's own hints permanent.
func (s *Source) Finish() { s.reconciler.change(s.listings.Finish) }

// Remove drops all nodes after the grace period.
func (s *Source) Remove() { s.reconciler.change(func() { s.listings.Remove(time.Now()) }) }
