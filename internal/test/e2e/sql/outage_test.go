package sql_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/internal/status"
	"github.com/libcluster-go/cluster/internal/test/inside"
	"github.com/libcluster-go/cluster/internal/test/memory"
	"github.com/libcluster-go/cluster/strategy/sqltable"
)

// nodes find each other in one table. Their remove grace is zero, so a node would be
// disconnected as soon as a complete answer lacked it.
type nodes struct {
	t        *testing.T
	open     func(testing.TB) *sql.DB
	interval time.Duration
	network  *memory.Network
	sups     []*cluster.Supervisor
	pools    []*sql.DB // each of one connection

	ctx      context.Context // ends the readers of events
	watching sync.WaitGroup
}

// add starts a node and waits until it is linked with all others.
func (n *nodes) add() {
	n.t.Helper()
	transport, err := n.network.Join(cluster.Node(fmt.Sprintf("10.0.0.%d:4370", len(n.sups)+1)))
	if err != nil {
		n.t.Fatal(err)
	}
	db := n.open(n.t)
	db.SetMaxOpenConns(1)
	sup, err := cluster.Start(context.Background(), []cluster.Topology{{
		Name:     "web",
		Strategy: sqltable.Strategy{DB: db, CreateTable: true, Interval: n.interval},
	}}, inside.WithTransport(transport), cluster.WithRemoveGrace(0))
	if err != nil {
		n.t.Fatal(err)
	}
	n.t.Cleanup(func() { sup.Stop(); _ = sup.Wait() })
	events := sup.Events(n.ctx)
	n.watching.Go(func() {
		for e := range events {
			switch e.Kind {
			case cluster.NodeDisconnected:
				n.t.Errorf("%s was disconnected: %v", e.Node, e.Cause)
			case cluster.ConnectFailed:
				n.t.Errorf("%s was dialled, but isn't there", e.Node)
			default:
			}
		}
	})
	n.sups, n.pools = append(n.sups, sup), append(n.pools, db)
	ctx, cancel := context.WithTimeout(n.t.Context(), timeout)
	defer cancel()
	for _, sup := range n.sups {
		if err := sup.WaitMembers(ctx, len(n.sups)); err != nil {
			n.t.Fatal(err)
		}
	}
}

// await waits until each node's discovery fulfils a condition.
func (n *nodes) await(what string, met func(status.Topology) bool) {
	n.t.Helper()
	for _, sup := range n.sups {
		await(n.t, what, func() bool { return met(hidden.Get(sup).Status().Topologies[0]) })
	}
}

func (n *nodes) awaitFailures() {
	n.t.Helper()
	n.await("two lookups in a row have failed", func(s status.Topology) bool { return s.Failures >= 2 })
}

// survive checks that nodes stay linked whatever happens to the database, and that a new
// one finds them afterwards.
func survive(t *testing.T, open func(testing.TB) *sql.DB, interval time.Duration, trouble func(n *nodes)) {
	t.Helper()
	ctx, stop := context.WithCancel(context.Background())
	n := &nodes{t: t, open: open, interval: interval, network: memory.New(), ctx: ctx}
	defer n.watching.Wait()
	defer stop()
	n.add()
	n.add()
	trouble(n)
	n.add()
}

func TestNoNodeIsDisconnected(t *testing.T) {
	t.Parallel()
	for name, start := range map[string]func(testing.TB) *server{"PostgreSQL": startPostgres, "MariaDB": startMariaDB} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			const interval = 50 * time.Millisecond
			s := start(t)
			t.Run("an old backup is restored", func(t *testing.T) {
				db := s.open(t)
				execute(t, db, createTable, "INSERT INTO cluster_nodes VALUES ('crashed long ago', '', '10.0.0.9:4370', 0)")
				s.stop()
				run(t, s.dir, "cp", "-a", "data", "backup")
				s.start(t)
				survive(t, s.open, interval, func(n *nodes) {
					// The second node can't renew its row before the first one has missed it.
					connection, err := n.pools[1].Conn(t.Context())
					if err != nil {
						t.Fatal(err)
					}
					s.stop()
					first := func() status.Topology { return hidden.Get(n.sups[0]).Status().Topologies[0] }
					await(t, "the database is down", func() bool { return first().Failures >= 2 })
					run(t, s.dir, "rm", "-r", "data")
					run(t, s.dir, "mv", "backup", "data")
					s.start(t)
					restored := time.Now()
					await(t, "the first node has read the old table", func() bool { return first().LastAnswer.Sub(restored) > time.Second })
					_ = connection.Close()
				})
			})
			t.Run("the table is locked", func(t *testing.T) {
				survive(t, s.open, interval, func(n *nodes) {
					locker := s.open(t)
					locker.SetMaxOpenConns(1)
					execute(t, locker, s.lock)
					n.awaitFailures()
					_ = locker.Close()
				})
			})
			t.Run("idle connections are closed", func(t *testing.T) {
				execute(t, s.open(t), s.idle)
				survive(t, s.open, 2*time.Second, func(n *nodes) {
					began := time.Now()
					n.await("there were several lookups", func(s status.Topology) bool {
						if s.Failures > 0 {
							t.Errorf("a lookup failed: %s", s.LastError)
						}
						return s.LastAnswer.Sub(began) > 6*time.Second
					})
				})
			})
		})
	}
}
