// Package funcs makes a transport from three functions, for programs that hold their own
// connections, such as a pool of gRPC clients:
//
//	t, err := funcs.New(funcs.Config{Connect: pool.Dial, Disconnect: pool.Close, ListNodes: pool.Healthy})
//	…
//	sup, err := cluster.Start(ctx, topologies, inside.WithTransport(t))
//
// The fields of the same names in cluster.Topology are shorthand for this. A program that needs
// only the list of nodes should use cluster.Watch instead.
//
// # What the functions can rely on
//
//   - Only ListNodes says what is linked. It must leave out nodes whose connection is dead: a
//     node that it keeps listing is never dialled again, and never expires as a hint.
//   - Connect and Disconnect may return before their work is done. If ListNodes doesn't show
//     the effect within 3 seconds, the call counts as failed and is repeated after a backoff.
//   - Calls of Connect and Disconnect for one address never overlap, nor do calls of ListNodes.
//     All others are concurrent.
//   - Connect may be called for a node that is linked or still connecting, and should then
//     return nil.
//   - Disconnect is called for each node that a source has dropped, or whose hint has expired, if
//     Connect was given that node or ListNodes has shown it. That includes a node that has died, so
//     Disconnect can release whatever Connect has made. It should return nil if there is nothing to
//     release. If a source switches from "host:1" to "name@host:1", Disconnect gets the old name only
//     when ListNodes shows that name, or once the new one is dropped, too.
//   - When the supervisor stops, it disconnects no node. Close the remaining connections after
//     Supervisor.Wait has returned.
//   - The context of a call ends soon after the call returns. Don't tie a connection to that context.
//   - The supervisor treats a panic as an error, and logs its stack.
package funcs

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/internal/async/calls"
	"github.com/libcluster-go/cluster/internal/async/signal"
	"github.com/libcluster-go/cluster/internal/async/timing"
	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/transport"
)

const (
	defaultInterval    = 5 * time.Second
	defaultListTimeout = 5 * time.Second

	// settleTime is how long ListNodes may take to show the effect of a call. Meanwhile it is
	// called after pauses that double from firstPause to lastPause.
	settleTime = 3 * time.Second
	firstPause = 10 * time.Millisecond
	lastPause  = 500 * time.Millisecond
)

var errNoAnnouncements = fmt.Errorf("funcs: the three functions carry no states, roles or singletons; "+
	"use the mesh: %w", errors.ErrUnsupported)

// Config sets up a [Transport]. The three functions are required.
type Config struct {
	// Connect links this node with n. If n turns out to be this node, it should return
	// [transport.ErrSelf].
	Connect func(ctx context.Context, n transport.Node) error

	// Disconnect closes the link with n.
	Disconnect func(ctx context.Context, n transport.Node) error

	// ListNodes returns the nodes that are linked, by the names that Connect got. After an
	// error, the previous list stays valid. An entry that isn't a node is logged and skipped.
	ListNodes func(ctx context.Context) ([]transport.Node, error)

	// Self is this node as others reach it. It is never connected. Strategies that announce
	// this node (gossip, local, sqltable) need it. It may be empty if the source lists only
	// other nodes.
	Self transport.Node

	// Interval is the pause between regular calls of ListNodes, and so how long a lost link
	// may go unnoticed. Zero means 5 seconds; otherwise it must be at least a millisecond.
	Interval time.Duration

	// ListTimeout limits each call of ListNodes. After slow calls it grows, up to eightfold.
	// Zero means 5 seconds; otherwise it must be at least a millisecond.
	ListTimeout time.Duration

	// Logger gets the failures of ListNodes. Nil means slog.Default.
	Logger *slog.Logger
}

// A Transport links nodes through three functions. Topologies may share it; a node is then
// disconnected only when none of them wants it. Separate transports are independent. It runs
// nothing by itself, so there is nothing to close.
type Transport struct {
	cfg     atomic.Pointer[Config]
	turns   calls.Turns // by address, and one for ListNodes
	changed signal.Listeners
	panics  calls.PanicLog
	lists   atomic.Uint64 // how many calls of ListNodes have begun

	// These are accessed only while holding the turn for ListNodes.
	lastList uint64        // the number of the last call that wasn't abandoned
	listTook time.Duration // by that call

	mu      sync.Mutex
	linked  map[transport.Node]time.Time // when each link was first listed
	listErr error
}

// New returns a transport. Its error names every field that is wrong.
func New(c Config) (*Transport, error) {
	t := &Transport{}
	if err := t.Reconfigure(c); err != nil {
		return nil, err
	}
	return t, nil
}

// Reconfigure replaces the configuration for all later calls, for example when Self has changed.
// It fails like [New], and then changes nothing.
func (t *Transport) Reconfigure(c Config) error {
	c.Interval = cmp.Or(c.Interval, defaultInterval)
	c.ListTimeout = cmp.Or(c.ListTimeout, defaultListTimeout)
	c.Logger = cmp.Or(c.Logger, slog.Default())

	var errs []error
	check := func(ok bool, format string, args ...any) {
		if !ok {
			errs = append(errs, fmt.Errorf("funcs: Config."+format, args...))
		}
	}
	check(c.Connect != nil, "Connect is nil; want all three functions")
	check(c.Disconnect != nil, "Disconnect is nil; want all three functions")
	check(c.ListNodes != nil, "ListNodes is nil; want all three functions")
	check(c.Interval >= time.Millisecond, "Interval is %s; want at least 1ms, or 0 for %s", c.Interval, defaultInterval)
	check(c.ListTimeout >= time.Millisecond, "ListTimeout is %s; want at least 1ms, or 0 for %s", c.ListTimeout, defaultListTimeout)
	if c.Self != "" {
		var err error
		c.Self, err = transport.ParseNode(string(c.Self))
		check(err == nil, "Self: %w", err)
	}
	if len(errs) > 0 {
		return errors.Join(errs...)
	}

	before := t.cfg.Swap(&c)
	if before != nil && before.Self != c.Self {
		t.changed.Notify()
	}
	return nil
}

// Self implements [contract.Transport].
func (t *Transport) Self() transport.Node { return t.cfg.Load().Self }

// Announce implements [contract.Transport]. It fails with [errors.ErrUnsupported].
func (*Transport) Announce(contract.Announcement) error { return errNoAnnouncements }

// Sync implements [contract.Transport]. It fails with [errors.ErrUnsupported].
func (*Transport) Sync(context.Context) ([]string, error) { return nil, errNoAnnouncements }

// Connect implements [contract.Transport]. It returns nil once ListNodes lists n.
func (t *Transport) Connect(ctx context.Context, n transport.Node) error {
	n, err := transport.ParseNode(string(n))
	if err != nil {
		return err
	}
	if n.Addr() == t.Self().Addr() {
		return transport.ErrSelf
	}

	if err := t.call(ctx, t.cfg.Load().Connect, n); err != nil {
		return err
	}
	if !t.await(ctx, n, true) {
		return errors.Join(fmt.Errorf("funcs: Connect returned nil, but ListNodes doesn't list %s", n), t.Snapshot().Err)
	}
	return nil
}

// Disconnect implements [contract.Transport]. It returns nil once ListNodes no longer lists n.
func (t *Transport) Disconnect(ctx context.Context, n transport.Node) error {
	n, err := transport.ParseNode(string(n))
	if err != nil {
		return err
	}

	if err := t.call(ctx, t.cfg.Load().Disconnect, n); err != nil {
		return err
	}
	if !t.await(ctx, n, false) {
		return errors.Join(fmt.Errorf("funcs: Disconnect returned nil, but ListNodes still lists %s", n), t.Snapshot().Err)
	}
	return nil
}

// call calls Connect or Disconnect, and then ListNodes: even a failed call may have had an effect.
func (t *Transport) call(ctx context.Context, f func(context.Context, transport.Node) error, n transport.Node) error {
	err := t.turns.Do(ctx, n.Addr(), func() error { return f(ctx, n) })
	t.refresh(ctx, t.lists.Load())
	return err
}

// await reports whether ListNodes shows within settleTime that n is linked, or that it isn't.
func (t *Transport) await(ctx context.Context, n transport.Node, linked bool) bool {
	deadline := time.Now().Add(settleTime)
	for pause := firstPause; t.isLinked(n) != linked; pause = min(2*pause, lastPause) {
		if ctx.Err() != nil || !time.Now().Before(deadline) {
			return false
		}

		seen := t.lists.Load()
		timing.Sleep(ctx, min(pause, time.Until(deadline)))
		t.refresh(ctx, seen)
	}
	return true
}
