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

func TestErrorsSuitTheClient(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var handler http.HandlerFunc
		clustertest.Start(t, 1, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
			visits, err := keyed.New(n.Supervisor, "visits", keyed.Options[int]{MaxValues: 1})
			if err != nil {
				t.Fatal(err)
			}
			handler = countVisits(n.Supervisor, visits)
		}})
		expect := func(name string, status int) {
			t.Helper()
			w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(t.Context(), http.MethodPost, "/", nil)
			r.SetPathValue("name", name)
			handler(w, r)
			errorNamesNode := w.Code != http.StatusOK && strings.Contains(w.Body.String(), "10.0.0.")
			if w.Code != status || errorNamesNode {
				t.Errorf("got %d %q; want %d, and no node's address in an error", w.Code, w.Body, status)
			}
		}

		expect(strings.Repeat("a", 1025), http.StatusBadRequest)
		expect(strings.Repeat("a", 1024), http.StatusOK)
		expect("one too many", http.StatusServiceUnavailable)
	})
}
