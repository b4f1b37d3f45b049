package rpc_test

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/layers/rpc"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
)

type Hits struct{ Shard int }

// An index is one shard of a search index.
type index interface {
	search(ctx context.Context, query string) (Hits, error)
}

func search(shard int) rpc.Method[string, Hits] {
	return rpc.Method[string, Hits]{Name: "search", Role: fmt.Sprint("shard-", shard)}
}

// serveShard loads a shard, and then makes the node ready. Exit if it fails.
func serveShard(sup *cluster.Supervisor, shard int, load func() (index, error)) error {
	loaded, err := load()
	if err != nil {
		return err
	}
	if err := search(shard).Serve(sup, loaded.search); err != nil {
		return err
	}
	sup.SetReady(true)
	return nil
}

// queryShard works on any node. A search is safe to repeat, so it retries once after a crash.
func queryShard(ctx context.Context, sup *cluster.Supervisor, shard int, query string) (Hits, error) {
	ctx, cancel := context.WithTimeout(ctx, 30*time.Second)
	defer cancel()
	hits, err := search(shard).CallOwner(ctx, sup, rand.Text(), query) // a random key chooses any copy
	if errors.Is(err, mesh.ErrDown) {
		hits, err = search(shard).CallOwner(ctx, sup, rand.Text(), query)
	}
	return hits, err
}

type tinyIndex int

func (i tinyIndex) search(context.Context, string) (Hits, error) { return Hits{Shard: int(i)}, nil }

// A search index is too slow to load whenever a key moves, so each node serves one fixed shard, which its role names.
// Run at least two nodes for each shard, on different hosts, so that queries continue during a deploy or after a crash.
func Example_shards() {
	const shard = 3 // from this node's configuration
	alone := []cluster.Topology{{Name: "app", Strategy: static.Strategy{}}}
	config := mesh.Config{Bind: "127.0.0.1:0", Secrets: []string{mesh.NewSecret()}}
	sup, err := cluster.New(alone, cluster.WithMesh(config), cluster.WithRoles(search(shard).Role))
	if err != nil {
		panic(err)
	}
	sup.SetReady(false) // until the shard is loaded
	if err := sup.Start(); err != nil {
		panic(err)
	}
	defer sup.Stop()
	if err := serveShard(sup, shard, func() (index, error) { return tinyIndex(shard), nil }); err != nil {
		panic(err)
	}

	fmt.Println(queryShard(context.Background(), sup, shard, "gophers"))
	// Output: {3} <nil>
}
