package supervise

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/transport"
)

// This file makes a connector from the three functions of a cluster.Topology, whose comment says what they
// can rely on.
//
// Because only ListNodes says what is linked, Connect and Disconnect call the program's function, and then have
// Monitor call ListNodes until it shows the effect.

const (
	defaultInterval = 5 * time.Second

	// settleTimeout is how long ListNodes may take to show the effect of a call. Meanwhile it is
	// called after backoffs that double from firstBackoff to maxBackoff.
	settleTimeout = 3 * time.Second
	firstBackoff  = 10 * time.Millisecond
	maxBackoff    = 500 * time.Millisecond
)

// Functions holds the program's own functions for connecting, disconnecting and listing nodes, copied from a valid
// cluster.Topology.
type Functions struct {
	Connect    func(ctx context.Context, n transport.Node) error
	Disconnect func(ctx context.Context, n transport.Node) error
	ListNodes  func(ctx context.Context) ([]transport.Node, error)
	Self       transport.Node
	Interval   time.Duration // the longest time between two calls of ListNodes

	// Logger gets the failures of ListNodes. Nil means slog.Default.
	Logger *slog.Logger
}

// Canonical returns c with its defaults, and with Self in canonical form.
func (c Functions) Canonical() Functions {
	c.Interval = cmp.Or(c.Interval, defaultInterval)
	c.Logger = cmp.Or(c.Logger, slog.Default())
	if canonical, err := transport.ParseNode(string(c.Self)); err == nil { // Self may be empty
		c.Self = canonical
	}
	return c
}

// A poolConnector links nodes through the program's own Connect, Disconnect and ListNodes. It runs nothing by itself,
// so there is nothing to close. Connect and Disconnect need a running Monitor.
type poolConnector struct {
	cfg     atomic.Pointer[Functions]
	changed async.Listeners
	panics  async.PanicLog
	locks   async.Locks // one for each address, because "old@a:1" and "new@a:1" may be dialed at the same time

	lists      atomic.Uint64 // how many calls of ListNodes have begun
	lastList   atomic.Uint64 // the number of the last call of ListNodes that has ended, and wasn't abandoned
	listTook   time.Duration // how long that call took; only Monitor uses it
	listWanted async.Signal  // asks Monitor for another call
	listEnded  async.Signal  // lastList has changed

	mu      sync.Mutex
	linked  map[transport.Node]time.Time // the linked nodes, and when ListNodes first returned each
	named   map[string]bool              // the addresses of the linked nodes that have a name before the @
	listErr error
}

// newPoolConnector returns a connector without links.
func newPoolConnector(cfg Functions) *poolConnector {
	c := &poolConnector{}
	c.Reconfigure(cfg)
	return c
}

// Reconfigure replaces the configuration for all later calls, for example when Self has changed.
func (c *poolConnector) Reconfigure(cfg Functions) {
	cfg = cfg.Canonical()
	before := c.cfg.Swap(&cfg)
	if before != nil && before.Self != cfg.Self {
		c.changed.Notify()
	}
	c.ListSoon() // the new functions may have other connections
}

// ListSoon has Monitor call ListNodes without waiting for the interval. It doesn't block.
func (c *poolConnector) ListSoon() { c.listWanted.Broadcast() }

// Capabilities implements [linkapi.Connector].
func (*poolConnector) Capabilities() linkapi.Capabilities { return linkapi.KindCustom.Capabilities() }

// Self implements [linkapi.Connector].
func (c *poolConnector) Self() transport.Node { return c.cfg.Load().Self }

// Connect implements [linkapi.Connector]. It returns nil once ListNodes lists n.
func (c *poolConnector) Connect(ctx context.Context, n transport.Node) error {
	n, err := transport.ParseNode(string(n))
	if err != nil {
		return err
	}
	if n.Addr() == c.Self().Addr() {
		return transport.ErrSelf
	}

	refreshed, err := c.call(ctx, c.cfg.Load().Connect, n)
	if err != nil || c.await(ctx, n, true) {
		return err
	}

	err = fmt.Errorf("Connect returned nil, but ListNodes doesn't list %s; "+
		"Connect must replace a dead connection, and ListNodes must return the strings that Connect got", n)
	if !refreshed {
		err = fmt.Errorf("the call for %s returned nil, but ListNodes has not confirmed it in time; "+
			"make ListNodes faster, or raise WithConnectTimeout", n)
	}
	return linkapi.WithBackOff(errors.Join(err, c.lastError())) // each such call may leak a connection
}

// Disconnect implements [linkapi.Connector]. It waits until ListNodes no longer lists n, but fails only if the
// program's function does.
//
// Suppose that topologies A and B have the same functions but no Pool, and that only A delists n. B may connect n again
// before A has seen it go. If that counted as a failure, A would try again, and the two would fight over n.
func (c *poolConnector) Disconnect(ctx context.Context, n transport.Node) error {
	n, err := transport.ParseNode(string(n))
	if err != nil {
		return err
	}

	refreshed, err := c.call(ctx, c.cfg.Load().Disconnect, n)
	if err != nil || !refreshed || c.await(ctx, n, false) {
		return err
	}

	// A ListNodes that fails has its own warning, and says nothing about n.
	if isStopping := errors.Is(ctx.Err(), context.Canceled); !isStopping && c.lastError() == nil {
		c.cfg.Load().Logger.Warn("Disconnect returned nil, but ListNodes still lists the node", "node", n,
			"hint", "leave out closed connections, and give topologies with the same functions the same Pool")
	}
	return nil
}

// call calls Connect or Disconnect, and then waits for ListNodes: even a failed call may have had an effect. refreshed
// says whether ListNodes has returned in time.
func (c *poolConnector) call(
	ctx context.Context, f func(context.Context, transport.Node) error, n transport.Node,
) (refreshed bool, err error) {
	err = c.locks.Do(ctx, n.Addr(), func() error { return f(ctx, n) })
	return c.refresh(ctx, c.lists.Load()), err
}

// await reports whether ListNodes shows within settleTimeout that n is linked, or that it isn't.
func (c *poolConnector) await(ctx context.Context, n transport.Node, linked bool) bool {
	deadline := time.Now().Add(settleTimeout)
	for failures := 1; c.isLinked(n) != linked; failures++ {
		if ctx.Err() != nil || !time.Now().Before(deadline) {
			return false
		}

		seen := c.lists.Load()
		async.Sleep(ctx, min(async.Backoff(failures, firstBackoff, maxBackoff), time.Until(deadline)))
		c.refresh(ctx, seen)
	}
	return true
}
