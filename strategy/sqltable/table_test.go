package sqltable_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"errors"
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/strategy/sqltable"
	"github.com/libcluster-go/cluster/transport"
)

// A recorder is a database that notes each statement with its arguments. Its table is missing until it is created.
type recorder struct {
	driver.Connector
	driver.Conn

	versionQuery, version string
	created               bool
	statements            []string
}

func (r *recorder) Connect(context.Context) (driver.Conn, error) { return r, nil }
func (*recorder) Close() error                                   { return nil }

// note leaves out the comment before a statement, and writes ID for the random ID of a row.
func (r *recorder) note(statement string, args []driver.NamedValue) {
	parts := []string{regexp.MustCompile(`^/\*.*?\*/ `).ReplaceAllString(statement, "")}
	for _, a := range args {
		parts = append(parts, regexp.MustCompile(`^[A-Z2-7]{26}$`).ReplaceAllString(fmt.Sprint(a.Value), "ID"))
	}
	r.statements = append(r.statements, strings.Join(parts, " | "))
}

func (r *recorder) ExecContext(_ context.Context, statement string, args []driver.NamedValue) (driver.Result, error) {
	r.note(statement, args)
	r.created = r.created || strings.Contains(statement, "CREATE TABLE")
	return driver.RowsAffected(1), nil
}

func (r *recorder) QueryContext(_ context.Context, query string, args []driver.NamedValue) (driver.Rows, error) {
	r.note(query, args)
	switch {
	case query == r.versionQuery:
		return &fakeRows{version: r.version}, nil
	case !r.created:
		return nil, errors.New("no such table or function")
	}
	return &fakeRows{}, nil
}

// Nodes of different releases share the table. You may reword a statement, but the names, the types and the contents of
// the columns must stay. For example, renewed is the Unix time in seconds, and cluster may be empty.
func TestTableIsFixed(t *testing.T) {
	const onConflict = "ON CONFLICT (id) DO UPDATE SET node = excluded.node, renewed = excluded.renewed"
	for _, tt := range []struct{ version, versionQuery, one, three, now, update string }{
		{
			version: "PostgreSQL", versionQuery: "SELECT version()", one: "$1", three: "$1, $2, $3",
			now: "CAST(EXTRACT(EPOCH FROM now()) AS BIGINT)", update: onConflict,
		},
		{
			version: "MariaDB", versionQuery: "SELECT version()", one: "?", three: "?, ?, ?",
			now: "UNIX_TIMESTAMP()", update: "ON DUPLICATE KEY UPDATE node = VALUES(node), renewed = VALUES(renewed)",
		},
		{
			version: "SQLite", versionQuery: "SELECT sqlite_version()", one: "?", three: "?, ?, ?",
			now: "CAST(strftime('%s', 'now') AS INTEGER)", update: onConflict,
		},
	} {
		server := &recorder{versionQuery: tt.versionQuery, version: tt.version}
		for _, name := range []string{"Web", ""} {
			synctest.Test(t, func(t *testing.T) {
				db := sql.OpenDB(server)
				defer db.Close()
				testutil.Must(t, sqltable.Strategy{DB: db, CreateTable: true}.Run(testutil.Within(t, time.Second), strategy.Discovery{
					Self:    func() transport.Node { return "a@10.0.0.1:4370" },
					Cluster: name,
					Logger:  slog.New(slog.DiscardHandler),
					Report:  func(strategy.Answer) {},
				}))
			})
		}

		for _, want := range []string{
			"CREATE TABLE IF NOT EXISTS cluster_nodes (id VARCHAR(26) NOT NULL PRIMARY KEY, " +
				"cluster VARCHAR(255) NOT NULL, node VARCHAR(600) NOT NULL, renewed BIGINT NOT NULL)",
			"INSERT INTO cluster_nodes (id, cluster, node, renewed) VALUES (" + tt.three + ", " + tt.now + ") " +
				tt.update + " | ID | Web | a@10.0.0.1:4370",
			"SELECT id, cluster, node, renewed, " + tt.now + " FROM cluster_nodes WHERE cluster = " + tt.one + " | Web",
			"SELECT id, cluster, node, renewed, " + tt.now + " FROM cluster_nodes WHERE cluster = " + tt.one + " | ",
			"DELETE FROM cluster_nodes WHERE id = " + tt.one + " | ID",
		} {
			if !slices.Contains(server.statements, want) {
				t.Errorf("%s got\n%s\nbut earlier releases send\n%s", tt.version, strings.Join(server.statements, "\n"), want)
			}
		}
	}
}
