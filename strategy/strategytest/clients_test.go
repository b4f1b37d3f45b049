package strategytest

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/libcluster-go/cluster"
)

func get(ctx context.Context, client *http.Client, url string) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, http.NoBody)
	if err != nil {
		return nil, err
	}
	return client.Do(req)
}

// overHTTP returns a source whose strategy polls a server with the given client, and that server's address.
func overHTTP(t testing.TB, client *http.Client, nodes []cluster.Node) (Source, string) {
	t.Helper()
	s := &table{nodes: nodes}
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		s.change(func() { _ = json.NewEncoder(w).Encode(s.nodes) })
	}))
	t.Cleanup(server.Close)

	poll := cluster.Poll(interval, func(ctx context.Context, _ cluster.Node) (nodes []cluster.Node, _ error) {
		resp, err := get(ctx, client, server.URL)
		if err != nil {
			return nil, err
		}
		defer resp.Body.Close()
		err = json.NewDecoder(resp.Body).Decode(&nodes)
		return nodes, err
	})
	return Source{Strategy: poll, Set: s.set}, server.Listener.Addr().String()
}

func TestASharedClientIsNoLeak(t *testing.T) {
	clients := map[string]*http.Client{"default": http.DefaultClient, "own": {Transport: &http.Transport{}}}
	for name, client := range clients {
		t.Run(name, func(t *testing.T) {
			Test(t, Harness{Cannot: Cannot{Fail: "not needed"}, New: func(t testing.TB, nodes ...cluster.Node) Source {
				source, _ := overHTTP(t, client, nodes)
				if client != http.DefaultClient {
					source.CloseClient = client.CloseIdleConnections
				}
				return source
			}})
		})
	}
}

// A lenientTB records a fatal failure, and goes on.
type lenientTB struct {
	testing.TB

	failure string
}

func (l *lenientTB) Fatalf(format string, args ...any) { l.failure += fmt.Sprintf(format, args...) }

func TestALeakBesideASharedClientIsNoticed(t *testing.T) {
	for name, leak := range map[string]func(t testing.TB, addr string){
		"a watch": func(t testing.TB, addr string) {
			if conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", addr); err == nil {
				go func() { _, _ = io.Copy(io.Discard, conn) }()
			}
		},
		"a response": func(t testing.TB, addr string) {
			_, _ = get(t.Context(), http.DefaultClient, "http://"+addr) //nolint:bodyclose // that is the leak
		},
		"a client": func(t testing.TB, addr string) {
			if resp, err := get(t.Context(), &http.Client{Transport: &http.Transport{}}, "http://"+addr); err == nil {
				_, _ = io.Copy(io.Discard, resp.Body)
				_ = resp.Body.Close()
			}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := Harness{New: func(t testing.TB, nodes ...cluster.Node) Source {
				source, addr := overHTTP(t, http.DefaultClient, nodes)
				return Source{Strategy: runFunc(func(ctx context.Context, d cluster.Discovery) error {
					leak(t, addr)
					return source.Strategy.Run(ctx, d)
				})}
			}}

			l := &lenientTB{TB: t}
			rule{check: func(c *check, _ string) { c.startHealthy("") }}.verify(l, h.withDefaults(), "")
			if !strings.Contains(l.failure, "left goroutines") {
				t.Errorf("the check failed with %q, want a leak", l.failure)
			}
		})
	}
}
