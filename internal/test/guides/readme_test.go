package guides_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/test/testutil"
	"github.com/libcluster-go/cluster/keyed"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/libcluster-go/cluster/web"
)

func TestPublication(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 2, clustertest.Options{})
		var browsers pages
		browsers.Store("prices", 1)
		fanOut(t, c.Node(1).Supervisor, &browsers)

		ctx, sup := t.Context(), c.Node(0)
		err := sup.Mesh().Publish(ctx, "changed", []byte("prices"))
		testutil.Must(t, err)
		time.Sleep(time.Second)
		if _, stale := browsers.Load("prices"); stale {
			t.Error("the message hasn't arrived")
		}
	})
}

func TestValueSurvivesItsNode(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var all [3]*keyed.Map[int]
		c := clustertest.Start(t, 3, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
			sup := n.Supervisor
			visits, err := keyed.New(sup, "visits", keyed.Options[int]{IdleTimeout: time.Hour, MaxValues: 100_000})
			testutil.Must(t, err)
			all[n.Index] = visits
		}})

		ctx := t.Context()
		for i, visits := range all[:2] {
			err := visits.Do(ctx, "home", func(n *int) error { *n++; return nil }) // one call at a time for each key
			testutil.Must(t, err)
			testutil.Must(t, c.Stop(i))
		}
		var got int
		if _, err := all[2].View(ctx, "home", func(n *int) { got = *n }); got != 2 {
			t.Errorf("got %d, %v; want 2", got, err)
		}
	})
}

func servePages(ctx context.Context, sup *cluster.Supervisor, server *http.Server) error {
	page := web.Route{Pattern: "/pages/{name}", Key: func(r *http.Request) string { return r.PathValue("name") }}
	err := web.Serve(ctx, sup, server, web.Options{Routes: []web.Route{page}})
	return err
}

func TestPageIsRouted(t *testing.T) {
	sup, err := cluster.New([]cluster.Topology{{Name: "web", Strategy: static.Strategy{}}},
		cluster.WithMesh(mesh.Config{Secrets: []string{mesh.NewSecret()}, Bind: "127.0.0.1:0"}), quiet())
	testutil.Must(t, err)
	addr, served := make(chan net.Addr, 2), make(chan error, 1)
	server := &http.Server{Addr: "127.0.0.1:0", BaseContext: func(l net.Listener) context.Context {
		if tcp, ok := l.Addr().(*net.TCPAddr); ok {
			addr <- tcp
		}
		return context.Background()
	}}
	go func() { served <- servePages(t.Context(), sup, server) }()
	t.Cleanup(func() { testutil.Must(t, <-served) })
	testutil.Must(t, sup.WaitReady(t.Context()))

	response, err := http.Get(fmt.Sprintf("http://%s/pages/home", <-addr))
	testutil.Must(t, err)
	response.Body.Close()
	if routes := sup.Status().Routes; len(routes) != 1 || routes[0].Local != 1 {
		t.Errorf("the routes are %+v, want one that has taken the request", routes)
	}
}
