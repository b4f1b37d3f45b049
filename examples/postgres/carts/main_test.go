package main

import (
	"context"
	"net/http"
	"net/http/httptest"
	"os"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/layers/keyed"
)

func TestMain(m *testing.M) {
	for _, setting := range []string{
		"SECRET", "SECRET_FALLBACK", "NAME", "NODE_NAME", "BIND", "ADVERTISE", "BOOTSTRAP_EXPECT",
	} {
		os.Unsetenv("LIBCLUSTER_" + setting) // your shell may have exported it
	}
	m.Run()
}

func TestALongIDIsTheClientsMistake(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var handler http.Handler
		clustertest.Start(t, 1, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
			carts, err := keyed.New(n.Supervisor, "carts", keyed.Options[cart]{Load: store{}.load, Save: store{}.save})
			if err != nil {
				t.Fatal(err)
			}
			handler = newHandler(carts)
		}})

		path := "/carts/" + strings.Repeat("a", 1025)
		for _, request := range []string{
			"GET " + path, "POST " + path + "/tea", "DELETE " + path, "GET /carts/caf%E9", "POST /carts/ann/a%00b",
		} {
			method, url, _ := strings.Cut(request, " ")
			w := httptest.NewRecorder()
			handler.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), method, url, nil))
			if w.Code != http.StatusBadRequest {
				t.Errorf("%.30s: got %d, want 400", request, w.Code)
			}
		}
	})
}
