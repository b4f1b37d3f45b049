// This is the section on overload in sharing-work.md.

package guides_test

import (
	"context"
	"net/http"
	"runtime"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/web"
)

func limit(next http.Handler) http.Handler {
	running := make(chan struct{}, 8*runtime.GOMAXPROCS(0))
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case running <- struct{}{}:
			defer func() { <-running }()
			runtime.Gosched() // or short handlers run one after the other, and the excess queues in Go's scheduler
			next.ServeHTTP(w, r)
		default:
			http.Error(w, "the service is overloaded", http.StatusTooManyRequests)
		}
	})
}

func limitedMux(sup *cluster.Supervisor, handler http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", limit(handler))
	mux.Handle("/debug/cluster/readyz", web.Handler(sup))
	return mux
}

// The requests are forwarded, so the test also shows that a route passes a refusal on, and doesn't retry it.
func TestLimitRefusesTheExcessButNotTheReadinessCheck(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		slow := http.HandlerFunc(func(http.ResponseWriter, *http.Request) { time.Sleep(time.Second) })
		route := web.Route{Pattern: "/work", Key: func(*http.Request) string { return "ann" }}
		c := clustertest.Start(t, 2, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
			n.Serve(&http.Server{Handler: limitedMux(n.Supervisor, slow)}, web.Options{Routes: []web.Route{route}})
		}})
		owner := ownerOf(t, c, "ann")
		get := func(node int, path string) int {
			response, err := c.Node(node).Client().Get("http://service" + path)
			if err != nil {
				t.Error(err)
				return 0
			}
			response.Body.Close()
			return response.StatusCode
		}

		const excess = 5
		places := 8 * runtime.GOMAXPROCS(0)
		var served, refused atomic.Int64
		var clients sync.WaitGroup
		for range places + excess {
			clients.Go(func() {
				switch get(1-owner, "/work") {
				case http.StatusOK:
					served.Add(1)
				case http.StatusTooManyRequests:
					refused.Add(1)
				}
			})
		}

		time.Sleep(time.Second / 2)
		if status := get(owner, "/debug/cluster/readyz"); status != http.StatusOK {
			t.Errorf("/readyz of the full node answers %d", status)
		}
		clients.Wait()
		if served.Load() != int64(places) || refused.Load() != excess {
			t.Errorf("%d requests were served, and %d refused; want %d and %d", served.Load(), refused.Load(), places, excess)
		}
		if status := get(owner, "/work"); status != http.StatusOK {
			t.Errorf("got %d after the overload", status)
		}
	})
}
