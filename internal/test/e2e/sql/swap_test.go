package sql_test

import (
	"context"
	"database/sql"
	"fmt"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/settings"
	"github.com/libcluster-go/cluster/internal/testkit/inside"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy/sqltable"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// TestWithLease runs the lease of cluster.WithLease on each server.
func TestWithLease(t *testing.T) {
	t.Parallel()
	t.Run("SQLite", func(t *testing.T) {
		t.Parallel()
		s := newSQLite(t)
		s.dsn += "?_pragma=busy_timeout(10000)"
		checkLease(t, s, "&_pragma=query_only(1)")
	})
	t.Run("PostgreSQL", func(t *testing.T) {
		t.Parallel()
		s := startPostgres(t)
		checkLease(t, s, " default_transaction_read_only=on")
		checkLockedLease(t, s, "pg_stat_activity WHERE wait_event_type = 'Lock'")
	})
	t.Run("PostgreSQL's stricter levels", func(t *testing.T) {
		t.Parallel()
		s := startPostgres(t)
		for _, level := range []string{"repeatable read", "serializable"} {
			execute(t, s.open(t), "DROP TABLE IF EXISTS cluster_nodes")
			db := open(t, s.driver, s.dsn+" default_transaction_isolation='"+level+"'")
			lease := sqltable.Strategy{DB: db, CreateTable: true}
			testutil.MustGet(lease.Swap(t.Context(), "web", "", "a")) // creates the table
			checkOneSwapWins(t, lease)
			checkRenewalsDontFail(t, lease)
			checkEmptiedLease(t, lease)
		}
	})
	t.Run("PgBouncer", func(t *testing.T) {
		t.Parallel()
		s := startPgBouncer(t, startPostgres(t))
		s.dsn += " default_query_exec_mode=exec"
		checkLease(t, s, "")
	})
	t.Run("MariaDB", func(t *testing.T) {
		t.Parallel()
		s := startMariaDB(t)
		s.dsn += "?autocommit=0&sql_safe_updates=1"
		checkLease(t, s, "&tx_read_only=1")
		checkLockedLease(t, s, "information_schema.processlist WHERE command = 'Execute'")
	})
}

// checkLease checks one database. readOnly is what makes its DSN read-only, if anything does.
func checkLease(t *testing.T, s *server, readOnly string) {
	t.Helper()
	wantError := func(db *sql.DB, old, want string) {
		t.Helper()
		if _, err := (sqltable.Strategy{DB: db}).Swap(t.Context(), "web", old, "a"); !testutil.Has(fmt.Sprint(err), want) {
			t.Errorf("the error is %v, want %q in it", err, want)
		}
	}
	wantError(s.open(t), "", "CREATE TABLE … CreateTable")
	wantError(s.open(t), "a", "CREATE TABLE … CreateTable")

	lease := sqltable.Strategy{DB: s.open(t), CreateTable: true}
	testutil.MustGet(lease.Swap(t.Context(), "web", "", "a"))
	if readOnly != "" {
		wantError(open(t, s.driver, s.dsn+readOnly), "a", "isn't read-only")
	}

	checkOneSwapWins(t, lease)
	checkRenewalsDontFail(t, lease)
	checkEmptiedLease(t, lease)
	if got := awaitAnswer(discover(t, sqltable.Strategy{DB: s.open(t), Cluster: "web"}), "").Nodes; len(got) != 1 {
		t.Errorf("discovery finds %q, want only this node", got)
	}
	checkPairFailsOver(t, s)
}

func checkOneSwapWins(t *testing.T, lease sqltable.Strategy) {
	t.Helper()
	for round := range 5 { // the first one inserts the row
		old := testutil.MustGet(lease.Swap(t.Context(), "shop", "other", "other"))
		var wins atomic.Int32
		var rivals sync.WaitGroup
		for i := range 5 {
			rivals.Go(func() {
				next := fmt.Sprint("v1 ", round, i)
				if text, err := lease.Swap(t.Context(), "shop", old, next); err != nil {
					t.Error(err)
				} else if text == next {
					wins.Add(1)
				}
			})
		}
		if rivals.Wait(); wins.Load() != 1 {
			t.Errorf("%d swaps replaced %q, want 1", wins.Load(), old)
		}
	}
}

// checkRenewalsDontFail has eight healthy nodes write the text that's already there, all at once.
func checkRenewalsDontFail(t *testing.T, lease sqltable.Strategy) {
	t.Helper()
	testutil.MustGet(lease.Swap(t.Context(), "busy", "", "a"))
	var nodes sync.WaitGroup
	for range 8 {
		nodes.Go(func() {
			for range 10 {
				if text, err := lease.Swap(t.Context(), "busy", "a", "a"); text != "a" {
					t.Errorf("the lease has %q (%v), want a", text, err)
					return
				}
			}
		})
	}
	nodes.Wait()
}

func checkEmptiedLease(t *testing.T, lease sqltable.Strategy) {
	t.Helper()
	for _, step := range [][2]string{{"", "a"}, {"a", ""}, {"", "b"}} {
		if text, err := lease.Swap(t.Context(), "emptied", step[0], step[1]); text != step[1] || err != nil {
			t.Errorf("the lease has %q (%v), want %q", text, err, step[1])
		}
	}
}

// A frozen MariaDB counts each handshake that a client abandons, and blocks an address after 100 of them.
func TestLeaseWaitsForAFrozenMariaDB(t *testing.T) {
	t.Parallel()
	s := startMariaDB(t)
	testutil.MustGet(sqltable.Strategy{DB: s.open(t), CreateTable: true}.Swap(t.Context(), "web", "", "a"))
	const abandoned = "information_schema.global_status WHERE variable_name = 'ABORTED_CONNECTS' AND variable_value > 0"

	lease, node := sqltable.Strategy{DB: s.open(t)}, settings.WithInstance(t.Context(), "ALLCALLSBELONGTOTHESAMEONE")
	testutil.Must(t, s.process.Process.Signal(syscall.SIGSTOP))
	for range 5 {
		ctx, cancel := context.WithTimeout(node, 100*time.Millisecond)
		_, _ = lease.Swap(ctx, "web", "a", "a")
		cancel()
	}
	testutil.Must(t, s.process.Process.Signal(syscall.SIGCONT))

	if text, err := lease.Swap(node, "web", "a", "b"); text != "b" {
		t.Errorf("afterward, the lease has %q (%v), want b", text, err)
	}
	if count(t, s.open(t), abandoned) > 0 {
		t.Error("the server has counted abandoned handshakes")
	}
}

// checkPairFailsOver powers off the host that would win a tie by its address.
func checkPairFailsOver(t *testing.T, s *server) {
	t.Helper()
	c := clustertest.Start(t, 2, clustertest.Options{
		Mesh: mesh.Config{DownAfter: 3 * time.Second, Heartbeat: time.Second},
		PerNode: func(_ int, o *clustertest.Options) {
			o.Supervisor = []cluster.Option{cluster.WithLease(sqltable.Strategy{DB: s.open(t)})}
		},
	})
	testutil.Await(t, timeout, "both nodes have promised", func() bool {
		records := inside.Control(c.Node(1)).Snapshot().Records
		return len(records) == 2 && records[0].Lease.Tag != 0 && records[1].Lease.Tag != 0
	})

	c.PowerOff(0)
	testutil.Await(t, timeout, "the survivor is the majority", func() bool {
		return len(c.Node(1).Status().Links) == 0 && len(c.Node(1).Status().Missing) == 0 && c.Node(1).InMajority()
	})
}

// checkLockedLease checks that calls which time out don't pile up on the server.
func checkLockedLease(t *testing.T, s *server, waiting string) {
	t.Helper()
	lease, locker := sqltable.Strategy{DB: s.open(t)}, s.open(t)
	locker.SetMaxOpenConns(1)
	execute(t, locker, s.lock)
	defer locker.Close()

	const instance = "ALLCALLSBELONGTOTHESAMEONE" // the nodes of checkPairFailsOver may have a statement waiting too
	for range 4 {
		ctx := settings.WithInstance(testutil.Within(t, time.Second), instance)
		if _, err := lease.Swap(ctx, "web", "a", "a"); err == nil {
			t.Fatal("a locked table was written")
		}
	}
	column := map[string]string{"pgx": "query", "mysql": "info"}[s.driver]
	if n := count(t, s.open(t), waiting+" AND "+column+" LIKE '%sqltable lease "+instance+"%'"); n > 1 {
		t.Errorf("%d statements are waiting", n)
	}
}
