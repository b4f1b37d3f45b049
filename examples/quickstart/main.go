// Command quickstart starts several processes of itself, which form a cluster and greet
// each other. Then it kills one, restarts it, and shows how the cluster heals.
//
//	go run ./examples/quickstart
//	go run ./examples/quickstart -nodes 20
//	go run ./examples/quickstart -stay
//
// This file is what each node runs. Package demo starts the processes and draws them.
package main

import (
	"context"
	"log/slog"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/examples/internal/demo"
	"github.com/libcluster-go/cluster/status/web"
	"github.com/libcluster-go/cluster/strategy/local"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func main() { demo.Main(runNode) }

// runNode runs one node until ctx is done. The mesh takes its secret and its address from
// CLUSTER_SECRET and CLUSTER_BIND.
func runNode(ctx context.Context, d demo.Node) error {
	onHello := func(_ context.Context, msg mesh.Message) { d.ShowGreeting(msg.From) }

	// The local strategy finds the other processes on this machine.
	sup, err := cluster.Start(ctx,
		[]cluster.Topology{{Name: "quickstart", Strategy: local.Strategy{Dir: d.Dir}}},
		cluster.WithMesh(mesh.Config{Handlers: map[string]mesh.Handler{"hello": onHello}}))
	if err != nil {
		return err
	}
	defer sup.Stop()

	if err := d.ServeStatus(web.Handler(sup)); err != nil {
		return err
	}

	greet := func(nodes ...cluster.Node) {
		for _, node := range nodes {
			if err := sup.Mesh().Send(ctx, node, "hello", nil); err != nil {
				slog.Warn("greeting failed", "error", err) // the node may have left again
			}
		}
	}

	for event := range sup.Events(ctx) {
		d.ShowLinks(sup.Nodes())

		switch event := event.(type) {
		case cluster.CurrentLinks: // the first event, with the nodes that are linked already
			greet(event.Nodes...)
		case cluster.NodeConnected:
			greet(event.Node)
		}
	}
	return sup.Wait()
}
