package main

import (
	"context"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh/meshtest"
)

func TestPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		log := &runs{nodes: map[int64][]int{}}
		c := meshtest.Start(t, 5, meshtest.Options{Setup: func(ctx context.Context, n *meshtest.Node) {
			go func() {
				work := func(_ context.Context, due time.Time) { log.add(due, n.Index) }
				if err := schedule(ctx, n.Supervisor, 5, work); err != nil {
					t.Error(err)
				}
			}()
		}})
		first := log.worker(t)

		smaller := []int{first, (first + 1) % 5}
		larger := []int{(first + 2) % 5, (first + 3) % 5, (first + 4) % 5}
		c.Partition(smaller, larger)
		second := log.worker(t)
		if !slices.Contains(larger, second) {
			t.Errorf("in the partition, node %d runs the job; want one of %v", second, larger)
		}

		c.Heal()
		c.WaitConverged()
		if node := log.worker(t); node != second {
			t.Errorf("after the partition, node %d runs the job; want it to stay on %d", node, second)
		}
	})
}

// runs records which nodes have run the job, by the second at which it was due.
type runs struct {
	mu    sync.Mutex
	nodes map[int64][]int
}

func (r *runs) add(due time.Time, node int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.nodes[due.Unix()] = append(r.nodes[due.Unix()], node)
}

// worker lets 30 seconds pass, and returns the one node that has done each of the last 15 runs.
func (r *runs) worker(t *testing.T) int {
	t.Helper()
	time.Sleep(30 * time.Second)
	r.mu.Lock()
	defer r.mu.Unlock()

	last := time.Now().Unix() - 1
	for ago := range int64(15) {
		if nodes := r.nodes[last-ago]; len(nodes) != 1 || !slices.Equal(nodes, r.nodes[last]) {
			t.Fatalf("%d seconds ago, the job ran on the nodes %v; want always the same one", ago+1, nodes)
		}
	}
	return r.nodes[last][0]
}
