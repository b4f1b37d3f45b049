package cluster_test

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy"
)

// A Catalog is the client of your service catalog. Its methods return when ctx is canceled.
type Catalog interface {
	// List returns all nodes.
	List(ctx context.Context) ([]cluster.Node, error)

	// Watch calls changed after each change, until ctx is canceled or the connection fails.
	Watch(ctx context.Context, changed func()) error
}

// CatalogStrategy finds the nodes in a Catalog.
type CatalogStrategy struct{ Catalog Catalog }

// Run keeps its state in local variables, because it can be called again, and twice at once.
func (s CatalogStrategy) Run(ctx context.Context, d cluster.Discovery) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	wake, watchErr := make(chan struct{}, 1), make(chan error, 1)
	go func() {
		defer cancel() // Run then returns, and the supervisor calls it again after a backoff
		watchErr <- s.Catalog.Watch(ctx, func() {
			select {
			case wake <- struct{}{}:
			default: // a lookup is already due
			}
		})
	}()

	// To a watch, a frozen catalog looks like one without changes. The Poller notices, because its lookups time out.
	err := strategy.Poller{Interval: 10 * time.Second, Wake: wake, Lookup: s.lookup}.Run(ctx, d)
	cancel()
	return errors.Join(err, <-watchErr)
}

func (s CatalogStrategy) lookup(ctx context.Context, _ cluster.Discovery) cluster.Answer {
	nodes, err := s.Catalog.List(ctx)
	return cluster.Answer{Nodes: nodes, Err: err, Complete: true}
}

// This strategy follows a catalog that announces its changes. You can test your own with package strategytest.
func Example_customStrategy() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()

	// To connect to the nodes instead of printing them, pass the strategy to cluster.Start in a Topology.
	source := CatalogStrategy{Catalog: fixedCatalog{"web1:4370", "web2:4370"}}
	err := cluster.WatchNodes(ctx, source, func(nodes []cluster.Node) {
		fmt.Println(nodes)
		cancel() // ends the example
	})
	if err != nil {
		fmt.Println(err)
	}
	// Output: [web1:4370 web2:4370]
}

// A fixedCatalog never changes.
type fixedCatalog []cluster.Node

func (c fixedCatalog) List(context.Context) ([]cluster.Node, error) { return c, nil }

func (fixedCatalog) Watch(ctx context.Context, _ func()) error {
	<-ctx.Done()
	return nil
}
