// These tests run the code of Example_shards through a deploy, a crash and a partition.

package rpc_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/clustertest"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/layers/singleton"
)

type indexPart int

func loadIndex(ctx context.Context, shard int) (index, error) {
	return indexPart(shard), pause(ctx, 20*time.Second)
}

func (p indexPart) search(ctx context.Context, _ string) (Hits, error) {
	return Hits{int(p)}, pause(ctx, 400*time.Millisecond)
}

func pause(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err()
}

const (
	indexShards  = 2
	indexServers = 4 // the next node only asks
)

// A searchService is one way to serve the index.
type searchService struct {
	setup func(ctx context.Context, n *clustertest.Node)
	query func(ctx context.Context, sup *cluster.Supervisor, shard int, query string) (Hits, error)
}

func fixedShards() searchService {
	return searchService{query: queryShard, setup: func(ctx context.Context, n *clustertest.Node) {
		n.SetReady(false)
		shard := n.Index % indexShards
		go serveShard(n.Supervisor, shard, func() (index, error) { return loadIndex(ctx, shard) })
	}}
}

func aSingletonForEachShard() searchService {
	setup := func(ctx context.Context, n *clustertest.Node) {
		for shard := range indexShards {
			go singleton.Run(ctx, n.Supervisor, singleton.Job{Name: search(shard).Role, Run: func(ctx context.Context) error {
				index, err := loadIndex(ctx, shard)
				if err != nil {
					return err
				}
				stop, err := search(shard).ServeSingleton(ctx, index.search)
				if err != nil {
					return err
				}
				defer stop()
				<-ctx.Done()
				return nil
			}})
		}
	}
	return searchService{setup, func(ctx context.Context, sup *cluster.Supervisor, shard int, query string) (Hits, error) {
		return search(shard).CallSingleton(ctx, sup, search(shard).Role, query)
	}}
}

// searchDuring returns the first query that fails during a fault, or takes longer than the limit.
func searchDuring(t *testing.T, s searchService, limit time.Duration, fault func(*clustertest.Cluster)) error {
	t.Helper()
	c := clustertest.Start(t, indexServers+1, clustertest.Options{
		PerNode: func(i int, o *clustertest.Options) {
			if i != indexServers {
				o.Supervisor, o.Setup = append(o.Supervisor, cluster.WithRoles(search(i%indexShards).Role)), s.setup
			}
		},
	})
	time.Sleep(30 * time.Second)

	errs := make([]error, 4*indexShards)
	var queries sync.WaitGroup
	during, cancel := context.WithCancel(t.Context())
	defer cancel()
	for i := range errs {
		queries.Go(func() {
			for shard := i % indexShards; during.Err() == nil && errs[i] == nil; {
				hits, err := s.query(testutil.Within(t, limit), c.Node(indexServers).Supervisor, shard, "query")
				if hits.Shard != shard || err != nil {
					errs[i] = errors.Join(fmt.Errorf("shard %d: got %+v", shard, hits), err)
				}
			}
		})
	}
	time.Sleep(time.Second)
	fault(c)
	time.Sleep(15 * time.Second)
	cancel()
	queries.Wait()
	return errors.Join(errs...)
}

func TestFixedShardsKeepAnswering(t *testing.T) {
	for name, test := range map[string]struct {
		limit time.Duration
		fault func(*clustertest.Cluster)
	}{
		"rollout": {time.Second, func(c *clustertest.Cluster) {
			for _, old := range []int{1, 0, 3, 2} { // each new node has the shard of the node that it replaces
				_ = c.Add().WaitReady(context.Background())
				_ = c.Stop(old)
			}
		}},
		"crash":     {3 * time.Second, func(c *clustertest.Cluster) { c.Crash(0); c.Crash(1) }},
		"partition": {13 * time.Second, func(c *clustertest.Cluster) { c.Partition([]int{0, 1}, []int{2, 3, 4}) }},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) { testutil.Must(t, searchDuring(t, fixedShards(), test.limit, test.fault)) })
			if name == "rollout" {
				synctest.Test(t, func(t *testing.T) {
					testutil.WantError(t, searchDuring(t, aSingletonForEachShard(), test.limit, test.fault), context.DeadlineExceeded)
				})
			}
		})
	}
}
