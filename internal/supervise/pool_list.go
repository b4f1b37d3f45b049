package supervise

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
	"github.com/libcluster-go/cluster/internal/errtext"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/logs"
	"github.com/libcluster-go/cluster/transport"
)

const (
	// listTimeout limits each call of ListNodes. After slow calls, the limit grows up to maxListTimeout.
	listTimeout    = 5 * time.Second
	maxListTimeout = 40 * time.Second
	// listHangsAfter is how long after its timeout a call of ListNodes is reported as hanging.
	listHangsAfter = 5 * time.Second
)

// Snapshot implements [linkapi.Connector]. It has the last result of ListNodes, sorted, and that call's error.
func (c *poolConnector) Snapshot() linkapi.Snapshot {
	c.mu.Lock()
	defer c.mu.Unlock()

	s := linkapi.Snapshot{Self: c.Self(), Err: c.listErr}
	s.Links = slices.Grow(s.Links, len(c.linked))
	for _, n := range slices.Sorted(maps.Keys(c.linked)) {
		s.Links = append(s.Links, linkapi.Link{Node: n, Since: c.linked[n]})
	}
	return s
}

// lastError returns the error of the last call of ListNodes. Unlike Snapshot, it copies no nodes.
func (c *poolConnector) lastError() error {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.listErr
}

// isLinked reports whether the last result of ListNodes has n. A bare address matches any name before the @.
func (c *poolConnector) isLinked(n transport.Node) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return !c.linked[n].IsZero() || c.named[string(n)]
}

// Monitor implements [linkapi.Connector]. It calls ListNodes regularly, and when refresh asks, until ctx is done.
//
// Only Monitor calls ListNodes, with a timeout of its own. Suppose that Connect called it instead, with a context that
// has just timed out on one dead host. A ListNodes that pings each connection would then find all of them dead.
func (c *poolConnector) Monitor(ctx context.Context, changed func()) {
	defer c.changed.Add(changed)()

	for ctx.Err() == nil {
		wanted := c.listWanted.Next()
		c.list(ctx)

		// Suppose that A and B dial each other at once, and each closes a different one of the two connections. Without
		// jitter, both would notice that at the same moment, and their dials would cross again and again.
		interval := c.cfg.Load().Interval
		select {
		case <-wanted:
		case <-time.After(interval - rand.N(interval/5+1)):
		case <-ctx.Done():
		}
	}
}

// refresh brings the linked nodes up to date. seen is how many calls of ListNodes had begun; refresh reports whether
// a later one has ended before ctx is done. Concurrent callers share such a call.
func (c *poolConnector) refresh(ctx context.Context, seen uint64) bool {
	if ctx.Err() == nil && c.lists.Load() == seen {
		c.listWanted.Broadcast()
	}
	return c.listEnded.Until(ctx, func() bool { return c.lastList.Load() > seen })
}

// list calls ListNodes and keeps its result.
func (c *poolConnector) list(ctx context.Context) {
	number, began := c.lists.Add(1), time.Now()
	nodes, err := c.callListNodes(ctx)
	c.panics.Log(c.cfg.Load().Logger, err)
	if err != nil && ctx.Err() != nil {
		return // Monitor is ending, which says nothing about ListNodes
	}

	c.listTook = time.Since(began)
	if err == nil {
		err = c.setLinked(nodes)
	}
	c.setError(err)
	c.lastList.Store(number)
	c.listEnded.Broadcast()
}

func (c *poolConnector) callListNodes(ctx context.Context) (nodes []transport.Node, err error) {
	cfg := c.cfg.Load()
	timeout := async.NextTimeout(c.listTook, listTimeout, maxListTimeout)
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	stop := async.After(timeout+listHangsAfter, func() {
		c.setError(logs.WithHint(fmt.Errorf("ListNodes has not returned, though its context was canceled after %s", timeout),
			"make it return when its context is canceled"))
	})
	defer stop()

	err = new(async.Group).Do("ListNodes", func() (err error) {
		nodes, err = cfg.ListNodes(ctx)
		return err
	})
	return nodes, err
}

// setLinked stores a result of ListNodes as the linked nodes. Its error names the malformed entries, which it skips.
func (c *poolConnector) setLinked(nodes []transport.Node) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	var skipped []error
	linked := make(map[transport.Node]time.Time, len(nodes))
	for _, entry := range nodes {
		n, err := transport.ParseNode(string(entry))
		if err != nil {
			skipped = append(skipped, fmt.Errorf("an entry of ListNodes was skipped: %w", err))
		} else if n.Addr() != c.Self().Addr() {
			linked[n] = cmp.Or(c.linked[n], time.Now())
		}
	}

	if !maps.Equal(linked, c.linked) {
		c.linked, c.named = linked, map[string]bool{}
		for n := range linked {
			if n.Name() != "" {
				c.named[n.Addr()] = true
			}
		}
		c.changed.Notify()
	}
	return errors.Join(skipped...)
}

// setError stores the error of the last call of ListNodes, and logs when the calls begin or cease to fail.
func (c *poolConnector) setError(err error) {
	c.mu.Lock()
	before := c.listErr
	c.listErr = err
	c.mu.Unlock()

	if errtext.Of(err) != errtext.Of(before) {
		c.changed.Notify()
	}

	log := c.cfg.Load().Logger
	if err != nil && before == nil {
		log.Warn("ListNodes failed, so the list of connections may be wrong", logs.ErrorAttrs(err)...)
	} else if err == nil && before != nil {
		log.Info("ListNodes works again")
	}
}
