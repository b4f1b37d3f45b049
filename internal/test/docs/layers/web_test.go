// These tests follow layers/docs/web.md.

package layers_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/web"
	"github.com/libcluster-go/cluster/status/statushttp"
)

// These two only have to compile, because they need a fixed port and real time. TestRoute and TestCountVisits run the
// same calls.
var _, _ = runServer, routeByKey

func runServer(topologies []cluster.Topology, serveRoom http.HandlerFunc) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	sup, err := cluster.New(topologies) // web.Serve starts and stops the node
	if err != nil {
		return err
	}

	mux := http.NewServeMux()
	mux.HandleFunc("/rooms/{id}/", serveRoom)
	mux.Handle("/debug/cluster/readyz", statushttp.ReadinessHandler(sup)) // point your readiness probe at this path

	server := &http.Server{Addr: ":8080", Handler: mux, ReadHeaderTimeout: 10 * time.Second, MaxHeaderBytes: 16 << 10}
	return web.Serve(ctx, sup, server, web.Options{Delay: 5 * time.Second})
}

func routeByKey(ctx context.Context, sup *cluster.Supervisor, server *http.Server) error {
	room := web.Route{
		Pattern: "/rooms/{id}/",
		Key:     func(r *http.Request) string { return r.PathValue("id") },
	}
	return web.Serve(ctx, sup, server, web.Options{Delay: 5 * time.Second, Routes: []web.Route{room}})
}

func send(w http.ResponseWriter, event int) {
	fmt.Fprintln(w, event)
	_ = http.NewResponseController(w).Flush()
}

func stream(w http.ResponseWriter, r *http.Request, events <-chan int) {
	for {
		select {
		case event := <-events:
			send(w, event)
		case <-web.Moved(r.Context()):
			return // the client reconnects and reaches the right node
		}
	}
}

func TestRoute(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		room := web.Route{Pattern: "/rooms/{id}/", Key: func(r *http.Request) string { return r.PathValue("id") }}
		options := web.Options{Delay: 5 * time.Second, Routes: []web.Route{room}}

		c := clustertest.Start(t, 2, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
			n.Serve(&http.Server{Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				events := make(chan int, 1)
				events <- n.Index
				stream(w, r, events)
			})}, options)
		}})

		owner := ownerOf(t, c, "42")
		response, err := c.Node(1 - owner).Client().Get("http://example.com/rooms/42/events")
		testutil.Must(t, err)
		defer response.Body.Close()
		testutil.Must(t, c.Stop(owner))
		if body, err := io.ReadAll(response.Body); err != nil || string(body) != fmt.Sprintln(owner) {
			t.Errorf("got %q, %v; want a line from node %d, and a clean end", body, err, owner)
		}
	})
}

func TestReadyzFailsInAStopOnlyIfItIsMounted(t *testing.T) {
	for name, test := range map[string]struct {
		mounted      bool
		before, then int
	}{
		"mounted":     {true, http.StatusOK, http.StatusServiceUnavailable},
		"not mounted": {false, http.StatusNotFound, http.StatusNotFound},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := clustertest.Start(t, 1, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
					mux := http.NewServeMux()
					if test.mounted {
						mux.Handle("/debug/cluster/readyz", statushttp.ReadinessHandler(n.Supervisor))
					}
					n.Serve(&http.Server{Handler: mux}, web.Options{Delay: 5 * time.Second})
				}})
				client := c.Node(0).Client()
				wantStatus := func(want int) {
					response, err := client.Get("http://example.com/debug/cluster/readyz")
					testutil.Must(t, err)
					defer response.Body.Close()
					if response.StatusCode != want {
						t.Errorf("got %d, want %d", response.StatusCode, want)
					}
				}

				wantStatus(test.before)
				stopped := make(chan error)
				go func() { stopped <- c.Stop(0) }()
				time.Sleep(time.Second)
				wantStatus(test.then)
				testutil.Must(t, <-stopped)
			})
		})
	}
}

func endWhenMoved(next http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		ctx, cancel := context.WithCancel(r.Context())
		defer cancel()
		go func() {
			<-web.Moved(r.Context())
			cancel()
		}()
		next.ServeHTTP(w, r.WithContext(ctx))
	})
}

func TestShardedStreamEndsWhenMoved(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 2, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
			stream := endWhenMoved(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				<-r.Context().Done()
				fmt.Fprint(w, n.Index, " ", r.Proto)
			}))
			tenant := web.Route{Pattern: "POST /", Key: func(r *http.Request) string { return r.Header.Get("Tenant") }}
			server := &http.Server{Addr: ":8080", Handler: stream, Protocols: new(http.Protocols)}
			server.Protocols.SetUnencryptedHTTP2(true)
			n.Serve(server, web.Options{Routes: []web.Route{tenant}})
		}})
		c.Node(0).SetReady(false)
		time.AfterFunc(time.Second, func() { _ = c.Stop(1) })

		client := c.Node(0).Client()
		pool := client.Transport.(*http.Transport)
		client.Timeout, pool.Protocols = 2*time.Second, new(http.Protocols)
		pool.Protocols.SetUnencryptedHTTP2(true)
		request, _ := http.NewRequest(http.MethodPost, "http://example.com/shop.Orders/Watch", nil)
		request.Header.Set("Tenant", "a")
		response, err := client.Do(request)
		testutil.Must(t, err)
		defer response.Body.Close()
		if got, _ := io.ReadAll(response.Body); string(got) != "1 HTTP/2.0" {
			t.Errorf("got %q; want node 1 and HTTP/2.0", got)
		}
	})
}

func limit(next http.Handler) http.Handler {
	running := make(chan struct{}, 8*runtime.GOMAXPROCS(0)) // raise this if your handlers mostly wait
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		select {
		case running <- struct{}{}:
			defer func() { <-running }()
			client, deadline := http.NewResponseController(w), time.Now().Add(10*time.Second)
			_ = client.SetReadDeadline(deadline) // keeps stalled clients from filling every slot
			_ = client.SetWriteDeadline(deadline)

			runtime.Gosched() // lets waiting requests reach the limit instead of queueing in the scheduler
			next.ServeHTTP(w, r)
		default:
			http.Error(w, "the service is overloaded", http.StatusTooManyRequests)
		}
	})
}

func limitedMux(sup *cluster.Supervisor, handler http.Handler) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/", limit(handler))
	mux.Handle("/debug/cluster/readyz", statushttp.ReadinessHandler(sup))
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

func TestStalledClientsLeaveTheLimit(t *testing.T) {
	const size = 1 << 30
	handler := http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, err := io.ReadAll(r.Body)
		w.Header().Set("Content-Length", strconv.Itoa(size))
		for chunk := make([]byte, 32<<10); err == nil && r.Method == http.MethodGet; {
			_, err = w.Write(chunk)
		}
	})
	route := web.Route{Pattern: "/work", Key: func(*http.Request) string { return "ann" }}

	for name, tt := range map[string]struct {
		uploads bool
		hops    int
	}{"upload": {true, 0}, "forwarded upload": {true, 1}, "download": {false, 0}, "forwarded download": {false, 1}} {
		synctest.Test(t, func(t *testing.T) {
			c := clustertest.Start(t, 2, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
				n.Serve(&http.Server{Handler: limit(handler)}, web.Options{Routes: []web.Route{route}})
			}})
			client := c.Node((ownerOf(t, c, "ann") + tt.hops) % 2).Client()
			for range 8 * runtime.GOMAXPROCS(0) {
				request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://service/work", nil)
				if tt.uploads {
					body, w := io.Pipe()
					t.Cleanup(func() { w.Close() })
					request.Method, request.Body = http.MethodPost, body
				}
				go client.Do(request) // it ends with the test's context
			}

			time.Sleep(time.Minute)
			response, err := client.Head("http://service/work")
			testutil.Must(t, err)
			response.Body.Close()
			if response.StatusCode != http.StatusOK {
				t.Errorf("%s: got %s a minute after the clients have stalled", name, response.Status)
			}
		})
	}
}
