package statushttp_test

import (
	"bytes"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"os"
	"regexp"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/internal/testkit/faketransport"
	"github.com/libcluster-go/cluster/internal/testkit/inside"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/status/statushttp"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport"
)

// A dial also fails if the node was reached, and has refused the secret.
func TestPageDoesNotCallEveryFailedDialUnreachable(t *testing.T) {
	script, err := os.ReadFile("page.js")
	if err != nil {
		t.Fatal(err)
	}
	if label := regexp.MustCompile(`connect_failed: "[^"]*"`).Find(script); label == nil || bytes.Contains(label, []byte("reach")) {
		t.Errorf("the event's label is %q; want one that fits a refusal too", label)
	}
}

// start starts a node that is linked with a:1 and can't reach down:1.
func start(t *testing.T) (*faketransport.Network, *cluster.Supervisor, http.Handler) {
	t.Helper()
	network := faketransport.New()
	for _, n := range []cluster.Node{"me:1", "a:1"} {
		if _, err := network.Join(n); err != nil {
			t.Fatal(err)
		}
	}
	hosts := static.Strategy{Hosts: []string{"me:1", "a:1", "down:1"}}
	sup, err := cluster.Start(nil,
		inside.WithTransport(network.Transport("me:1")), cluster.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(sup.Stop)
	h := statushttp.Handler(sup) // before the first dial, so that it sees every event
	if err := sup.SetTopology(cluster.Topology{Name: "web", Strategy: hosts}); err != nil {
		t.Fatal(err)
	}
	return network, sup, h
}

func get(h http.Handler, path string) *httptest.ResponseRecorder {
	w := httptest.NewRecorder()
	h.ServeHTTP(w, httptest.NewRequest(http.MethodGet, path, nil))
	return w
}

func TestReady(t *testing.T) {
	tests := []struct {
		query string
		code  int
	}{
		{"", http.StatusOK},
		{"?members=2", http.StatusOK},
		{"?members=3", http.StatusServiceUnavailable},
		{"?members=two", http.StatusBadRequest},
		{"?members=-1", http.StatusBadRequest},
	}
	synctest.Test(t, func(t *testing.T) {
		network, sup, h := start(t)
		if err := network.Transport("a:1").Announce(linkapi.Announcement{State: transport.Ready}); err != nil {
			t.Fatal(err)
		}
		time.Sleep(time.Second)
		for _, tt := range tests {
			if r := get(h, "/readyz"+tt.query); r.Code != tt.code || r.Body.Len() == 0 {
				t.Errorf("%q: %d %s, want %d and a text", tt.query, r.Code, r.Body, tt.code)
			}
		}
		sup.Stop()
		if r := get(h, "/readyz"); r.Code != http.StatusServiceUnavailable {
			t.Errorf("stopped: %d", r.Code)
		}
	})
}

func TestJSON(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network, sup, h := start(t)
		time.Sleep(time.Minute)
		network.Cut("me:1", "a:1")
		time.Sleep(time.Minute)
		network.Heal()
		time.Sleep(time.Minute)

		r := get(h, "/debug/cluster/status.json")
		var s struct {
			status.Status

			Time   time.Time
			Events []struct{ Type, Node, Topology, Error string }
		}
		if err := json.NewDecoder(r.Body).Decode(&s); err != nil {
			t.Fatal(err)
		}
		if len(s.Links) != 1 || s.Links[0].Node != "a:1" || s.Self != "me:1" || !s.Time.Equal(time.Now()) {
			t.Errorf("got %+v", s)
		}
		var events strings.Builder
		for _, e := range s.Events {
			fmt.Fprintf(&events, "%s %s %s %s\n", e.Type, e.Node, e.Topology, e.Error)
		}
		want := `connected a:1 web 
disconnected a:1 web cluster: the connection was lost
connect_failed a:1 web memory: unreachable: a:1
connected a:1 web 
`
		if got := strings.ReplaceAll(events.String(), "connect_failed down:1 web memory: connection refused: down:1\n", ""); got != want {
			t.Errorf("the events are\n%s, want\n%s", got, want)
		}
		sup.Stop()
	})
}

func TestFiles(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, sup, h := start(t)
		for path, want := range map[string]string{
			"/": "200 text/html", "/debug/cluster/": "200 text/html", "/debug/cluster/page.css": "200 text/css",
			"/page.js": "200 text/javascript", "/web.go": "404 text/plain", "/debug/cluster": "404 text/plain",
		} {
			r := get(h, path)
			kind, _, _ := strings.Cut(r.Header().Get("Content-Type"), ";")
			if got := fmt.Sprint(r.Code, " ", kind); got != want {
				t.Errorf("%s: %s, want %s", path, got, want)
			}
		}
		if r := get(http.StripPrefix("/cluster/", h), "/cluster/"); !strings.Contains(r.Body.String(), "<title>Cluster status") {
			t.Errorf("behind StripPrefix: %d %s", r.Code, r.Body)
		}
		sup.Stop()
	})
}

func TestThePageHasAPolicyUnderBothNames(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, _, h := start(t)
		for _, path := range []string{"/", "/page.html"} {
			if r := get(h, path); r.Code != http.StatusOK || r.Header().Get("Content-Security-Policy") == "" {
				t.Errorf("%s: status %d with the headers %v", path, r.Code, r.Header())
			}
		}
	})
}
