package sql_test

import (
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/testkit/faketransport"
	"github.com/libcluster-go/cluster/internal/testkit/inside"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy/sqltable"
)

// startContainer starts a node that has the address of every first Docker container, and a network of its own.
func startContainer(t *testing.T, s *server, topologies ...string) *cluster.Supervisor {
	t.Helper()
	nodes := sqltable.Strategy{DB: open(t, s.driver, s.dsn+"?_pragma=busy_timeout(10000)"), CreateTable: true, Interval: time.Second}
	var all []cluster.Topology
	for _, name := range topologies {
		all = append(all, cluster.Topology{Name: name, Strategy: nodes})
	}
	transport := testutil.MustGet(faketransport.New().Join("172.17.0.2:4370"))
	sup := testutil.MustGet(cluster.Start(all, inside.WithTransport(transport)))
	t.Cleanup(sup.Stop)
	return sup
}

func TestASharedAddressKeepsANodeUnready(t *testing.T) {
	t.Parallel()
	s := newSQLite(t)
	first := startContainer(t, s, "web")
	testutil.Must(t, first.WaitReady(testutil.Within(t, timeout)))

	second := startContainer(t, s, "web")
	if second.WaitReady(testutil.Within(t, 8*time.Second)) == nil {
		t.Fatal("both nodes are ready")
	}
	if got := second.Status().NotReady; !testutil.Has(got, "another running node … 172.17.0.2:4370 … LIBCLUSTER_ADVERTISE") {
		t.Errorf("the reason is %q", got)
	}

	first.Stop()
	testutil.Must(t, second.WaitReady(testutil.Within(t, timeout)))
}

func TestANodeIsNotItsOwnTwin(t *testing.T) {
	t.Parallel()
	s := newSQLite(t)
	execute(t, s.open(t), createTable, "INSERT INTO cluster_nodes VALUES ('crashed', '', '172.17.0.2:4370', strftime('%s', 'now'))")
	sup := startContainer(t, s, "old", "new")
	testutil.Must(t, sup.WaitReady(testutil.Within(t, timeout)))
	for _, topology := range sup.Status().Topologies {
		if topology.LastError != "" {
			t.Errorf("topology %s has failed: %s", topology.Name, topology.LastError)
		}
	}
}
