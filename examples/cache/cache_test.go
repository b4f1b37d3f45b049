package main

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/layers/web"
)

func startCache[V any](t *testing.T, n *clustertest.Node, load func(context.Context, string) (V, error)) *cache[V] {
	t.Helper()
	rows, err := newCache(n.Supervisor, load)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(rows.close)
	return rows
}

func TestPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := clustertest.Start(t, 3, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
			rows := startCache(t, n, pretendQuery(n.Supervisor))
			n.Serve(&http.Server{Handler: newHandler(n.Supervisor, rows)}, web.Options{Routes: routes()})
		}})
		nodes := c.Running()
		time.Sleep(time.Second)
		before := getAll(t, nodes[0])

		c.Partition([]int{0}, []int{1, 2})
		getAll(t, nodes[1]) // these wait until the cut is noticed, and go to the new owners
		time.Sleep(15 * time.Second)
		if slices.Equal(getAll(t, nodes[0]), before) {
			t.Error("the node that is alone has not loaded the others' keys")
		}
		if !slices.Equal(getAll(t, nodes[1]), getAll(t, nodes[2])) {
			t.Error("the two other nodes disagree")
		}

		c.Heal()
		c.WaitConverged()
		time.Sleep(time.Second)
		after := getAll(t, nodes[0])
		for i, node := range nodes {
			time.Sleep(time.Second)
			if got := getAll(t, node); !slices.Equal(got, after) {
				t.Errorf("node %d answers %q, want the cached %q", i, got, after)
			}
		}

		response, err := nodes[0].Client().Post("http://example.com/cache/0", "", nil)
		if err != nil {
			t.Fatal(err)
		}
		response.Body.Close()
		if got := getAll(t, nodes[1]); got[0] == after[0] || !slices.Equal(got[1:], after[1:]) {
			t.Errorf("got %q, want only the first of %q loaded again", got, after)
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

const queryTime = 100 * time.Millisecond

// A shop has two caches in front of a database with one row.
type shop struct {
	*clustertest.Cluster

	caches  [2]*cache[int64]
	row     atomic.Int64 // zero if it doesn't exist
	queries atomic.Int64
	stalled atomic.Bool
}

func startShop(t *testing.T) *shop {
	t.Helper()
	s := new(shop)
	s.Cluster = clustertest.Start(t, 2, clustertest.Options{Setup: func(_ context.Context, n *clustertest.Node) {
		s.caches[n.Index] = startCache(t, n, s.load)
	}})
	return s
}

func (s *shop) load(ctx context.Context, _ string) (int64, error) {
	s.queries.Add(1)
	if s.stalled.Load() {
		<-ctx.Done()
		return 0, ctx.Err()
	}

	row := s.row.Load()
	time.Sleep(queryTime)
	if row == 0 {
		return 0, sql.ErrNoRows
	}
	return row, nil
}

func TestChangeDuringAQuery(t *testing.T) {
	hungUp, cancel := context.WithCancel(t.Context())
	cancel()

	for name, report := range map[string]func(*shop){
		"on this node":       func(s *shop) { s.caches[0].changed(hungUp, "a") },
		"on another node":    func(s *shop) { s.caches[1].changed(hungUp, "a"); synctest.Wait() },
		"the writer crashes": func(s *shop) { s.Crash(1); time.Sleep(5 * time.Second) },
		"never reported":     func(*shop) { time.Sleep(maxAge) },
	} {
		for change, old := range map[string]int64{"insert": 0, "update": 1} {
			t.Run(name+"/"+change, func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					s := startShop(t)
					s.row.Store(old)
					go s.caches[0].get(t.Context(), "a")
					time.Sleep(queryTime / 2)

					s.row.Store(2)
					report(s)
					if row, err := s.caches[0].get(t.Context(), "a"); row != 2 {
						t.Errorf("got %d, %v; want the new row", row, err)
					}
				})
			})
		}
	}
}

func TestReadersOfAMissingRowShareOneQuery(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startShop(t)
		var readers sync.WaitGroup
		for range 100 {
			readers.Go(func() {
				if _, err := s.caches[0].get(t.Context(), "a"); !errors.Is(err, sql.ErrNoRows) {
					t.Errorf("got %v, want ErrNoRows", err)
				}
			})
			time.Sleep(queryTime / 10)
		}
		readers.Wait()
		if n := s.queries.Load(); n != 1 {
			t.Errorf("%d queries, want 1", n)
		}
	})
}

func TestAStallIsNotCached(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		s := startShop(t)
		s.row.Store(1)
		for _, want := range []error{context.DeadlineExceeded, nil} {
			s.stalled.Store(want != nil)
			if _, err := s.caches[0].get(t.Context(), "a"); !errors.Is(err, want) {
				t.Errorf("got %v, want %v", err, want)
			}
		}
	})
}

func TestACrawlStaysWithinTheLimit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := clustertest.Start(t, 1, clustertest.Options{}).Node(0)
		rows := startCache(t, node, pretendQuery(node.Supervisor))
		for key := range 2 * maxRows {
			rows.get(t.Context(), fmt.Sprint(key))
		}
		rows.queries.CleanUp()
		if n := rows.queries.EstimatedSize(); n > maxRows {
			t.Errorf("%d rows, want at most %d", n, maxRows)
		}
	})
}
