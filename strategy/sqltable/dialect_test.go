package sqltable

import (
	"fmt"
	"testing"

	"github.com/libcluster-go/cluster/internal/logs"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

type stateError string

func (e stateError) Error() string    { return "SQLSTATE " + string(e) }
func (e stateError) SQLState() string { return string(e) }

// lib/pq prepares and executes a statement in two round trips, between which PgBouncer may switch servers. With
// binary_parameters, it sends both together; see conn.query in its conn.go (v1.10.9).
func TestPoolerAdviceCoversBothDrivers(t *testing.T) {
	for _, state := range []stateError{duplicateStatement, unknownStatement} {
		got := fmt.Sprint(logs.ErrorAttrs(withPoolerAdvice(state)))
		if !testutil.Has(got, "default_query_exec_mode=exec … pgx … binary_parameters=yes … lib/pq") {
			t.Errorf("the log has %s; want the setting of each driver", got)
		}
	}
}
