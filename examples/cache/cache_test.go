package main

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh/meshtest"
)

func TestPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var nodes [3]http.Handler
		c := meshtest.Start(t, len(nodes), meshtest.Options{
			Setup: func(_ context.Context, n *meshtest.Node) {
				handler, err := newCache(n.Supervisor)
				if err != nil {
					t.Fatal(err)
				}
				nodes[n.Index] = handler
			},
		})
		time.Sleep(time.Second)
		before := getAll(t, nodes[0])

		c.Partition([]int{0}, []int{1, 2})
		getAll(t, nodes[1]) // until the cut is noticed, the second owners answer
		time.Sleep(time.Minute)
		if slices.Equal(getAll(t, nodes[0]), before) {
			t.Error("the node that is alone has not loaded the others' keys")
		}
		if !slices.Equal(getAll(t, nodes[1]), getAll(t, nodes[2])) {
			t.Error("the two other nodes disagree")
		}

		c.Heal()
		c.WaitConverged()
		for i, node := range nodes {
			if got := getAll(t, node); !slices.Equal(got, before) {
				t.Errorf("node %d answers %q, want the cached %q", i, got, before)
			}
		}
	})
}

// getAll asks a node for 20 keys.
func getAll(t *testing.T, node http.Handler) (values []string) {
	t.Helper()
	for key := range 20 {
		w := httptest.NewRecorder()
		node.ServeHTTP(w, httptest.NewRequestWithContext(t.Context(), http.MethodGet, fmt.Sprint("/cache/", key), nil))
		if w.Code != http.StatusOK {
			t.Fatalf("key %d: %d %s", key, w.Code, w.Body)
		}
		values = append(values, w.Body.String())
	}
	return values
}
