package status_test

import (
	"context"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/status"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// A health check reports the topologies whose sources fail.
func Example() {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	lookup := func(context.Context, cluster.Node) ([]cluster.Node, error) {
		return nil, errors.New("the registry is down")
	}
	sup, err := cluster.New([]cluster.Topology{{Name: "web", Strategy: cluster.Poll(time.Second, lookup)}},
		cluster.WithMesh(mesh.Config{Secrets: []string{mesh.NewSecret()}, Bind: "127.0.0.1:0"}),
		cluster.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		log.Panic(err)
	}
	defer sup.Stop()

	// Wait for the first lookup.
	events := sup.Events(ctx)
	if err := sup.Start(); err != nil {
		log.Panic(err)
	}
	for e := range events {
		if e.Kind == cluster.StrategyFailed {
			break
		}
	}

	for _, t := range sup.Status().Topologies {
		if t.State == status.SourceFailing {
			fmt.Printf("%s: %s\n", t.Name, t.LastError)
		}
	}
	// Output: web: the registry is down
}
