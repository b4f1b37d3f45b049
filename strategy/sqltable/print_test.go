package sqltable

import (
	"database/sql"
	"database/sql/driver"
	"testing"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

type connectorWithPassword struct {
	driver.Connector

	dsn string
}

func TestPrintingShowsNoPassword(t *testing.T) {
	db := sql.OpenDB(connectorWithPassword{dsn: "postgres://me:hunter2@example.com"})
	defer db.Close()
	testutil.WantHidden(t, "hunter2", &Strategy{DB: db})
}
