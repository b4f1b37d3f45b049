package main

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/maypok86/otter/v2"
)

const (
	topic   = "changed"
	maxRows = 10_000 // the most rows that each node caches

	// maxAge limits how stale a row can be if nobody reports its change.
	maxAge = time.Minute

	// queryTimeout limits a query of the database. It should be no longer than clients wait. Otherwise a stall of the
	// database leaves a backlog of queries that nobody needs.
	queryTimeout = time.Second
)

// A cache keeps rows of a database in this node's memory.
//
// Because it stores each query from its start, instead of storing the result or using otter's loader, an invalidation
// also removes the queries that are running, which may have read the old row.
type cache[V any] struct {
	mesh    *mesh.Mesh
	load    func(ctx context.Context, key string) (V, error)
	queries *otter.Cache[string, *query[V]]
}

type query[V any] struct {
	done chan struct{} // closed once row and err are set
	row  V
	err  error
}

// newCache returns a cache of what load returns, including sql.ErrNoRows. Call it before the supervisor starts.
// load must see every finished write. It runs in its own goroutine, so it must not panic.
func newCache[V any](sup *cluster.Supervisor, load func(context.Context, string) (V, error)) (*cache[V], error) {
	queries := otter.Must(&otter.Options[string, *query[V]]{
		MaximumSize:      maxRows,
		ExpiryCalculator: otter.ExpiryWriting[string, *query[V]](maxAge),
	})
	_, err := sup.Mesh().Subscribe(topic, mesh.Subscriber{
		Message: func(_ context.Context, m mesh.Message) { queries.Invalidate(string(m.Data)) },
		Gap:     func(context.Context, cluster.Node) { queries.InvalidateAll() },
	})
	if err != nil {
		return nil, err
	}
	return &cache[V]{mesh: sup.Mesh(), load: load, queries: queries}, nil
}

// close ends otter's goroutine. Tests in virtual time need that.
func (c *cache[V]) close() { c.queries.StopAllGoroutines() }

// get returns a row, which the caller must not change.
func (c *cache[V]) get(ctx context.Context, key string) (row V, err error) {
	q, found := c.queries.GetIfPresent(key)
	if !found {
		var isFirst bool
		if q, isFirst = c.queries.SetIfAbsent(key, &query[V]{done: make(chan struct{})}); isFirst {
			go c.run(context.WithoutCancel(ctx), key, q) // other callers need the row, even if this one gives up
		}
	}

	select {
	case <-q.done:
		return q.row, q.err
	case <-ctx.Done():
		return row, ctx.Err()
	}
}

func (c *cache[V]) run(ctx context.Context, key string, q *query[V]) {
	defer close(q.done)
	ctx, cancel := context.WithTimeout(ctx, queryTimeout)
	defer cancel()

	q.row, q.err = c.load(ctx, key)
	if q.err != nil && !errors.Is(q.err, sql.ErrNoRows) {
		c.queries.Invalidate(key) // so the next caller tries again
	}
}

// changed makes all nodes forget a row. Call it after each insert, update or delete that may have been committed. A
// node that is cut off keeps the row until it returns, or for maxAge. Another service needn't join the cluster to
// report a change: it sends a request to any node, whose handler calls changed.
func (c *cache[V]) changed(ctx context.Context, key string) error {
	c.queries.Invalidate(key) // the message arrives later, even on this node

	// Former owners may still have the row. They must hear of the change, even if the writer's client has hung up.
	return c.mesh.Publish(context.WithoutCancel(ctx), topic, []byte(key))
}
