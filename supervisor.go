package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/internal/calls"
	"github.com/libcluster-go/cluster/internal/events"
	"github.com/libcluster-go/cluster/internal/logqueue"
	"github.com/libcluster-go/cluster/internal/members"
	"github.com/libcluster-go/cluster/internal/reconcile"
	"github.com/libcluster-go/cluster/internal/runner"
	"github.com/libcluster-go/cluster/internal/signal"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/transport/mesh"
)

const (
	// stopTimeout is how long Wait waits after the stop for calls of user code.
	stopTimeout = 10 * time.Second
	// maxMissing limits the items that the error of a Wait method lists.
	maxMissing = 8
)

// ErrStopped means that the supervisor has stopped.
var ErrStopped = errors.New("cluster: the supervisor has stopped")

// A Supervisor runs topologies. [Start] makes one.
type Supervisor struct {
	opts   options
	log    *slog.Logger    // queues lines, so it may be used anywhere
	ctx    context.Context //nolint:containedctx // ends with the supervisor
	cancel context.CancelFunc
	calls  calls.Calls

	runners     *runner.Group
	reconcilers *reconcile.Set
	members     *members.Tracker
	mesh        *mesh.Mesh // to close at the end; nil if Start made none

	events  *events.Bus
	changed signal.Signal // rung when something changes that the Wait methods look at
	joined  atomic.Bool

	done chan struct{}
	err  error // set before done is closed
}

func newSupervisor(ctx context.Context, o options, own *mesh.Mesh) *Supervisor {
	s := &Supervisor{opts: o, mesh: own, done: make(chan struct{})}
	s.ctx, s.cancel = context.WithCancel(ctx)
	s.log = queuedLogger(o.log, &s.calls)
	s.events = events.New(s.log)

	s.reconcilers = reconcile.New(s.ctx, reconcile.Config{
		Default: o.transport, Timing: o.timing, ConnectTimeout: o.connectTimeout, Advice: mesh.Advice,
		Calls: &s.calls, Publish: s.publish, Log: s.log,
	})
	s.runners = runner.NewGroup(runner.Config{
		Discovery: Discovery{Logger: o.log}, Calls: &s.calls, Publish: s.publish, Log: s.log,
	}, s.reconcilers)
	return s
}

// queuedLogger returns a logger that may be used under a lock.
func queuedLogger(log *slog.Logger, c *calls.Calls) *slog.Logger {
	return logqueue.New(log, func(write func()) {
		c.Start("the logger's handler", func() error { write(); return nil }, func(error) {})
	})
}

// publish sends events. It wakes the Wait methods even if there are none, because some changes
// have no event.
func (s *Supervisor) publish(all ...Event) {
	for _, e := range all {
		s.events.Publish(e)
	}
	s.changed.Ring()
}

// Apply replaces the topologies. If it fails, nothing has changed.
//
// The same name means the same topology, and one that hasn't changed keeps running; see
// [strategy.Equaler]. A changed strategy keeps the old one's nodes until its own first answer.
// It starts when the old one has returned, or after 5 seconds.
//
// The nodes of a topology that is gone are disconnected after the remove grace, unless another
// topology wants them. With the last topology of a mesh, this node leaves that cluster and
// disconnects the unlisted peers too. [TransportReleased] reports when a topology's own
// transport may be closed.
func (s *Supervisor) Apply(topologies []Topology) error {
	if err := validate(topologies); err != nil {
		return err
	}

	var resolved []runner.Topology
	for _, t := range topologies {
		if t.usesDefault() && s.opts.transport == nil {
			return fmt.Errorf("cluster: topology %q has no Transport, and Start made no mesh because no topology needed one; give Start WithMesh or WithTransport", t.Name)
		}
		resolved = append(resolved, t.withDefaults(s.opts, s.log))
	}

	if s.ctx.Err() != nil {
		return ErrStopped
	}
	applied := s.runners.Apply(s.ctx, resolved)
	if !applied {
		return ErrStopped
	}
	if s.members != nil { // nil during Start
		s.members.TransportsChanged()
	}
	return nil
}

// Stop stops the supervisor and returns immediately. Strategies and calls of transports
// are cancelled. No node is disconnected, except that a mesh that Start made is closed,
// which tells the other nodes that this one leaves.
func (s *Supervisor) Stop() { s.cancel() }

// Wait returns once the supervisor has stopped and everything that it started has ended.
// If calls of user code haven't returned within 10 seconds, the error names them. Singletons get
// 5 seconds before that.
func (s *Supervisor) Wait() error {
	<-s.done
	return s.err
}

// end waits for the stop, and then for everything else.
func (s *Supervisor) end() {
	singletons := s.members.Run() // returns after the stop; the mesh must outlive the singletons
	s.runners.Close()

	closed := make(chan error, 1)
	if s.mesh != nil {
		s.calls.Start("closing the mesh", s.mesh.Close, func(err error) { closed <- err })
	}
	s.err = errors.Join(singletons, waitForCalls(&s.calls))
	if len(closed) > 0 {
		s.err = errors.Join(s.err, <-closed)
	}

	s.events.Close()
	close(s.done)
}

// waitForCalls waits for up to stopTimeout. Its error names the calls that are stuck.
func waitForCalls(c *calls.Calls) error {
	ended := make(chan struct{})
	go func() {
		c.Wait()
		close(ended)
	}()

	select {
	case <-ended:
		return nil
	case <-time.After(stopTimeout):
		return fmt.Errorf("cluster: not stopped within %s: %s", stopTimeout, c.Stuck())
	}
}

// Mesh returns the mesh that links the nodes, for its messages, requests and streams:
// the one that Start made, or else the first that [WithTransport] or a topology names. It
// is never nil: if there is no mesh, the methods of the result fail with [mesh.ErrNoMesh].
func (s *Supervisor) Mesh() *mesh.Mesh {
	if m, ok := s.opts.transport.(*mesh.Mesh); ok { // without a lock: senders call this often
		return m
	}
	for _, t := range s.runners.Transports() {
		if m, ok := t.(*mesh.Mesh); ok {
			return m
		}
	}
	return mesh.Absent()
}

// Nodes returns the other nodes that are linked, sorted, on whichever transport and
// however they were found.
func (s *Supervisor) Nodes() []Node {
	if s.ctx.Err() == nil {
		return s.events.Nodes()
	}

	// There are no more events, so only the transports know.
	var nodes []Node
	for _, l := range s.reconcilers.Links() {
		nodes = append(nodes, l.Node)
	}
	return slices.Compact(nodes)
}

// Events returns a channel of everything that happens from now on, after a [Snapshot]. It
// is closed when ctx is done or the supervisor has stopped. A reader that falls behind by
// more than 1024 events gets [Lagged] and a new Snapshot.
func (s *Supervisor) Events(ctx context.Context) <-chan Event { return s.events.Subscribe(ctx) }

// Status returns what is known now. The caller owns the result.
func (s *Supervisor) Status() Status {
	st := s.runners.Status()
	st.Members = s.Members().All()
	for i, m := range st.Members {
		st.Members[i].Meta = maps.Clone(m.Meta)
	}

	if s.ctx.Err() != nil {
		for i := range st.Topologies {
			st.Topologies[i].State = status.SourceStopped
		}
	}
	return st
}

// Explain says in a few lines why a node is or isn't linked; see [status.Status.Explain].
func (s *Supervisor) Explain(n Node) string { return s.Status().Explain(n) }

// WaitNodes waits until at least n other nodes are linked; this node doesn't count. Use it
// to start with a quorum. If ctx ends or the supervisor stops first, the error says how
// many nodes there are.
func (s *Supervisor) WaitNodes(ctx context.Context, n int) error {
	return s.wait(ctx, "cluster", func() []string {
		if linked := len(s.Nodes()); linked < n {
			return []string{fmt.Sprintf("%d other nodes are linked, want %d (this node doesn't count)", linked, n)}
		}
		return nil
	})
}

// WaitJoined waits until this node has found the nodes that it can find: each source has given
// a believed answer or failed, and each node that a source or a peer has named is linked or was
// tried once. A dead host delays it by one attempt. The first node of a cluster joins alone,
// which takes up to 10 seconds if its source has to confirm an empty answer. Once a node with
// topologies has joined, it stays joined until it stops.
//
// That doesn't prove that there are no other nodes; use [Supervisor.WaitNodes] for a quorum. If
// ctx ends or the supervisor stops first, the error says what is missing.
func (s *Supervisor) WaitJoined(ctx context.Context) error {
	defer s.updateState()
	return s.waitJoined(ctx)
}

func (s *Supervisor) waitJoined(ctx context.Context) error {
	return s.wait(ctx, "cluster: not joined", func() []string {
		if s.joined.Load() {
			return nil
		}

		hasTopologies := len(s.runners.Sources()) > 0
		missing := s.runners.NotJoined()
		if hasTopologies && len(missing) == 0 {
			s.joined.Store(true)
		}
		return missing
	})
}

// waitEstablished waits until this node has joined, and has a believed answer or a linked peer on
// the transport that carries the members. If a source first answers after WaitJoined has returned,
// it also waits until that answer's nodes have been tried.
func (s *Supervisor) waitEstablished(ctx context.Context) error {
	if err := s.waitJoined(ctx); err != nil {
		return err
	}

	return s.wait(ctx, "cluster", func() []string {
		if !slices.ContainsFunc(s.runners.Answered(), s.members.IsRelevant) && !s.members.View().HasPeer() {
			return []string{"no source has answered"}
		}
		return s.runners.NotJoined()
	})
}

// WaitConverged waits for more than [Supervisor.WaitJoined]: no source is failing, every node of
// each source's latest answer is linked, and all peers agree on who is linked, if the transport
// compares that. So a listed host that is down keeps it waiting, and so does a listed name with
// an address that can't be reached. That includes this node's public address behind a NAT
// without hairpinning, unless the node advertises it; see [EnvAdvertise].
//
// That doesn't prove that there are no other nodes: a source may list too few. Use
// [Supervisor.WaitNodes] for a quorum. If ctx ends or the supervisor stops first, the error says
// what is missing and why; [Supervisor.Status] has the details.
func (s *Supervisor) WaitConverged(ctx context.Context) error {
	defer s.updateState()
	return s.wait(ctx, "cluster: not complete", s.runners.NotConverged)
}

// wait calls check after each change, until check finds nothing missing.
func (s *Supervisor) wait(ctx context.Context, prefix string, check func() []string) error {
	for {
		changed := s.changed.Wait()
		missing := check()
		switch {
		case len(missing) > maxMissing:
			missing = append(missing[:maxMissing], fmt.Sprintf("and %d more", len(missing)-maxMissing))
		case len(missing) == 0 && s.ctx.Err() != nil:
			return ErrStopped
		case len(missing) == 0:
			return nil
		}

		select {
		case <-s.ctx.Done():
			return fmt.Errorf("%s: %s: %w", prefix, strings.Join(missing, "; "), ErrStopped)
		case <-ctx.Done():
			return fmt.Errorf("%s: %s: %w", prefix, strings.Join(missing, "; "), context.Cause(ctx))
		case <-changed:
		}
	}
}
