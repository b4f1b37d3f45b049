package statushttp_test

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/status/statushttp"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func TestOnlyCleanPathsAreServed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, _, h := start(t)
		for _, path := range []string{"/", "/a/", "/status.json", "/a/status.json", "/a/page.js"} {
			for _, h := range []http.Handler{h, http.StripPrefix("/", h)} {
				if code := get(h, path).Code; code != http.StatusOK {
					t.Errorf("%s: got %d; want 200", path, code)
				}
			}
		}
		for _, path := range []string{
			"/readyz/../status.json", "/readyz/..%2Fstatus.json", "/readyz%2F..%2F", "/readyz/status.json", "/readyz/",
			"/a//status.json", "/./status.json", "/../status.json", "//", "/readyzz/status.json", "/readyz;/",
		} {
			if code := get(h, path).Code; code != http.StatusNotFound {
				t.Errorf("%s: got %d; want 404", path, code)
			}
		}
	})
}

func TestErrorsOfDiscoveryLackTheSecretsOfURLs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		failure := errors.Join(&url.Error{Op: "Get", URL: "http://hidden:hidden@second/?hidden#hidden", Err: io.EOF},
			fmt.Errorf("listing: %w", &url.Error{Op: "Get", URL: `https://hidden@first/hosts?token="hidden"`, Err: io.EOF}))
		source := cluster.Poll(time.Second, func(context.Context, cluster.Node) ([]cluster.Node, error) { return nil, failure })

		var log testutil.Buffer
		sup, err := cluster.New([]cluster.Topology{{Name: "web", Strategy: source}},
			cluster.WithMesh(clustertest.NewNetwork(t).Host("10.0.0.1", mesh.Config{})),
			cluster.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
		if err != nil {
			t.Fatal(err)
		}
		defer sup.Stop()
		h, events := statushttp.Handler(sup), sup.Events(t.Context())
		_ = sup.Start()
		time.Sleep(time.Minute)

		for where, text := range map[string]string{
			"the log": log.String(), "status.json": get(h, "/status.json").Body.String(), "readyz": get(h, "/readyz").Body.String(),
		} {
			if strings.Contains(text, "hidden") ||
				where != "readyz" && !testutil.Has(text, "http://second/ … https://first/hosts") {
				t.Errorf("%s has %s; want both URLs without user and query", where, text)
			}
		}
		for e := range events {
			if e.Kind == cluster.StrategyFailed {
				if !errors.Is(e.Err, io.EOF) {
					t.Errorf("the event has the error %v; want it to wrap the cause", e.Err)
				}
				break
			}
		}
	})
}

// A password with "/", "?" or "#" breaks its URL, and the parser's error quotes a part of it.
func TestErrorsLackThePasswordsOfBrokenURLs(t *testing.T) {
	for _, broken := range []string{
		"https://me:hidden/hidden@host/", "https://me:hidden?hidden@host/", "https://me:hidden#hidden@host/",
		"https://me:hidden%zz@host/", "http://hidden:hidden@host/%zz?hidden", "me:hidden@host/hosts",
	} {
		synctest.Test(t, func(t *testing.T) {
			failure := failedGet(t, broken)
			source := cluster.Poll(time.Second, func(context.Context, cluster.Node) ([]cluster.Node, error) { return nil, failure })
			if shown := shownBy(t, cluster.Topology{Name: "web", Strategy: source}, nil); strings.Contains(shown, "hidden") ||
				!strings.Contains(shown, "listing: ") {
				t.Errorf("%s: got %s; want the error without the password", broken, shown)
			}
		})
	}
}

func TestErrorsOfOtherFunctionsLackTheSecretsOfURLs(t *testing.T) {
	failure := &url.Error{Op: "Get", URL: "https://hidden@host/path?hidden", Err: io.EOF}
	for _, failing := range []string{"Connect", "ListNodes", "a singleton"} {
		synctest.Test(t, func(t *testing.T) {
			results := map[string]error{failing: failure}
			topology := cluster.Topology{Name: "web", Strategy: static.Strategy{}}
			if failing != "a singleton" {
				topology = cluster.Topology{
					Name: "web", Strategy: static.Strategy{Hosts: []string{"a:1"}},
					Connect:    func(context.Context, cluster.Node) error { return results["Connect"] },
					Disconnect: func(context.Context, cluster.Node) error { return nil },
					ListNodes:  func(context.Context) ([]cluster.Node, error) { return nil, results["ListNodes"] },
				}
			}
			shown := shownBy(t, topology, results["a singleton"])
			if strings.Contains(shown, "hidden") || !strings.Contains(shown, "https://host/path") {
				t.Errorf("%s: got %s; want the URL without user and query", failing, shown)
			}
		})
	}
}

// failedGet returns a client's error for a URL that it can't use.
func failedGet(t *testing.T, broken string) error {
	t.Helper()
	request, err := http.NewRequestWithContext(t.Context(), http.MethodGet, broken, nil)
	if err == nil {
		_, err = http.DefaultClient.Do(request) //nolint:bodyclose // it fails
	}
	return fmt.Errorf("listing: %w", err)
}

// shownBy returns a node's log and status after a minute. Unless singletonErr is nil, a singleton fails with it.
func shownBy(t *testing.T, topology cluster.Topology, singletonErr error) string {
	t.Helper()
	var log testutil.Buffer
	sup, err := cluster.Start([]cluster.Topology{topology},
		cluster.WithMesh(clustertest.NewNetwork(t).Host("10.0.0.1", mesh.Config{})),
		cluster.WithLogger(slog.New(slog.NewTextHandler(&log, nil))))
	if err != nil {
		t.Fatal(err)
	}
	defer sup.Stop()

	h := statushttp.Handler(sup)
	if singletonErr != nil {
		go singleton.Run(t.Context(), sup, singleton.Job{Name: "job", Run: func(context.Context) error { return singletonErr }})
	}
	time.Sleep(time.Minute)
	return log.String() + get(h, "/status.json").Body.String()
}
