package main

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/web"
)

func TestPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 3, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
			n.Serve(&http.Server{Handler: newCache(n.Supervisor)}, web.Options{Routes: routes()})
		}})
		nodes := c.Running()
		time.Sleep(time.Second)
		before := getAll(t, nodes[0])

		c.Partition([]int{0}, []int{1, 2})
		getAll(t, nodes[1]) // these wait until the cut is noticed, and go to the new owners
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
func getAll(t *testing.T, node *clustertest.Node) (values []string) {
	t.Helper()
	client := node.Client()
	for key := range 20 {
		response, err := client.Get(fmt.Sprint("http://example.com/cache/", key))
		if err != nil {
			t.Fatal(err)
		}
		value, err := io.ReadAll(response.Body)
		response.Body.Close()
		if err != nil || response.StatusCode != http.StatusOK {
			t.Fatalf("key %d: %s, %s, %v", key, response.Status, value, err)
		}
		values = append(values, string(value))
	}
	return values
}
