package sql_test

import (
	"database/sql"
	"fmt"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/sqltable"
	"github.com/libcluster-go/cluster/strategy/strategytest"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/discovery"
)

// createTable is the statement in the package's documentation.
const createTable = `CREATE TABLE cluster_nodes (
	id      VARCHAR(26)  NOT NULL PRIMARY KEY,
	cluster VARCHAR(255) NOT NULL,
	node    VARCHAR(600) NOT NULL,
	renewed BIGINT       NOT NULL
)`

func TestConformance(t *testing.T) {
	strategytest.Test(t, strategytest.Harness{
		NeverComplete: true,
		Bubble:        true,
		Quiet:         15 * time.Second,
		New: func(t testing.TB, nodes ...cluster.Node) strategytest.Source {
			t.Helper()
			s := newSQLite(t)
			db, other := s.open(t), s.open(t)
			other.SetMaxOpenConns(1)
			set := func(nodes ...cluster.Node) {
				execute(t, other, "BEGIN IMMEDIATE", "DELETE FROM cluster_nodes")
				for i, n := range nodes {
					execute(t, other, fmt.Sprintf("INSERT INTO cluster_nodes VALUES ('%d', 'web', '%s', strftime('%%s', 'now'))", i, n))
				}
				execute(t, other, "COMMIT")
			}
			execute(t, other, createTable)
			set(nodes...)
			return strategytest.Source{
				Strategy: sqltable.Strategy{DB: db, Cluster: "web"},
				Set:      set,
				Faults: map[string]strategytest.Fault{
					"locked": {
						Break: func() { execute(t, other, "BEGIN EXCLUSIVE") },
						Mend:  func() { execute(t, other, "ROLLBACK") },
					},
					"another table": {
						Break: func() { execute(t, other, "ALTER TABLE cluster_nodes RENAME COLUMN node TO host") },
						Mend:  func() { execute(t, other, "ALTER TABLE cluster_nodes RENAME COLUMN host TO node") },
					},
				},
			}
		},
	})
}

// TestLockedFor20Minutes uses the default settings, in virtual time.
func TestLockedFor20Minutes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		survive(t, newSQLite(t).open, 0, func(n *nodes) {
			locker := n.open(t)
			locker.SetMaxOpenConns(1)
			execute(t, locker, "BEGIN EXCLUSIVE")
			time.Sleep(20 * time.Minute)
			n.awaitFailures()
			execute(t, locker, "ROLLBACK")
		})
	})
}

// discover runs a strategy on the node 10.0.0.1:4370.
func discover(t *testing.T, s sqltable.Strategy) *discovery.Run {
	t.Helper()
	return discovery.Start(t, s, discovery.Self("10.0.0.1:4370"), timeout)
}

// checkRows checks which rows a node reads, writes and deletes.
func checkRows(t *testing.T, db *sql.DB) {
	t.Helper()
	wake := make(chan struct{})
	var self atomic.Value
	self.Store(cluster.Node("10.0.0.1:4370"))
	// With this interval, rows expire after ten hours.
	answers := discovery.Start(t, sqltable.Strategy{DB: db, Cluster: "web", CreateTable: true, Interval: time.Hour, Wake: wake},
		func() cluster.Node { return self.Load().(cluster.Node) }, timeout)
	if a := awaitAnswer(answers, ""); !slices.Equal(a.Nodes, []cluster.Node{"10.0.0.1:4370"}) {
		t.Fatalf("at the start, got %+v; want only this node", a)
	}
	const other = "INSERT INTO cluster_nodes SELECT '%s', '%s', '10.0.0.%d:4370', " +
		"renewed + 3600 * %d FROM cluster_nodes WHERE node = '10.0.0.1:4370'"
	execute(t, db,
		fmt.Sprintf(other, "alive", "web", 2, -9),
		fmt.Sprintf(other, "expired", "web", 3, -11),
		fmt.Sprintf(other, "from the future", "web", 4, 11),
		fmt.Sprintf(other, "of another cluster", "Web", 5, 0))
	self.Store(cluster.Node("10.0.0.6:4370"))
	wake <- struct{}{}
	a := answers.Next()
	slices.Sort(a.Nodes)
	if a.Err != nil || !slices.Equal(a.Nodes, []cluster.Node{"10.0.0.2:4370", "10.0.0.6:4370"}) {
		t.Errorf("after the changes, got %+v; want the one that is alive, and this node at its new address", a)
	}
	answers.Stop()
	var left string
	const summary = "SELECT CONCAT(MIN(id), ', ', MAX(id), ', ', COUNT(*)) FROM cluster_nodes"
	if err := db.QueryRow(summary).Scan(&left); err != nil || left != "alive, of another cluster, 2" {
		t.Errorf("after the end, the table has %s (%v)", left, err)
	}
}

// TestReadOnly checks that a node finds the others in a database that refuses to write.
func TestReadOnly(t *testing.T) {
	t.Parallel()
	s := newSQLite(t)
	execute(t, s.open(t), createTable, "INSERT INTO cluster_nodes VALUES ('other', '', '10.0.0.2:4370', strftime('%s', 'now'))")
	answers := discover(t, sqltable.Strategy{DB: open(t, "sqlite", s.dsn+"?_pragma=query_only(1)")})
	if a := answers.Next(); a.Err == nil || !slices.Equal(a.Nodes, []cluster.Node{"10.0.0.2:4370"}) {
		t.Errorf("got %+v; want the other node and an error", a)
	}
}
