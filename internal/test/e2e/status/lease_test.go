package status_test

import (
	"errors"
	"net/http/httptest"
	"testing"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/status/statushttp"
)

func TestFailingLease(t *testing.T) {
	lease := &testutil.Lease{}
	lease.Fail(errors.New("access denied"))
	c := clustertest.Start(t, 2, clustertest.Options{Supervisor: []cluster.Option{cluster.WithLease(lease)}})
	server := httptest.NewServer(statushttp.Handler(c.Node(0).Supervisor))
	t.Cleanup(server.Close)

	s := &shop{t: t, browser: launch(t), urls: map[int]string{1: server.URL + "/"}}
	s.expect("failing", 1, "bad", "can’t use the lease: access denied; check … store")
}
