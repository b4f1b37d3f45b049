// Command kubernetes is one node of a cluster. It greets every other node that it is
// linked with. CLUSTER_TOPOLOGY says how it finds them: through the Kubernetes API in
// production, and without any configuration on a laptop. README.md says how to run it.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/fromurl"
	"github.com/libcluster-go/cluster/strategy/kubernetes"
	"github.com/libcluster-go/cluster/strategy/local"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	nodes, err := fromurl.Parse(os.Getenv(fromurl.EnvTopology), map[string]fromurl.Parser{
		"kubernetes": fromurl.Fields(kubernetes.Strategy{PortName: "cluster"}),
		"local":      fromurl.Fields(local.Strategy{}),
	})
	if err == nil {
		err = run(ctx, nodes)
	}
	if err != nil {
		log.Fatal(err) //nolint:gocritic // the process ends anyway
	}
}

// run is a node until ctx is done. The mesh takes its secret from CLUSTER_SECRET.
func run(ctx context.Context, nodes cluster.Strategy) error {
	hello := func(_ context.Context, m mesh.Message) { log.Printf("%s says: %s", m.From, m.Data) }
	sup, err := cluster.Start(ctx, []cluster.Topology{{Name: "web", Strategy: nodes}},
		cluster.WithMesh(mesh.Config{Handlers: map[string]mesh.Handler{"hello": hello}}))
	if err != nil {
		return err
	}
	for e := range sup.Events(ctx) {
		var linked []cluster.Node
		switch e := e.(type) {
		case cluster.Snapshot: // the first event: the nodes that were linked before
			linked = e.Nodes
		case cluster.NodeConnected:
			linked = []cluster.Node{e.Node}
		}
		for _, n := range linked {
			if err := sup.Mesh().Send(ctx, n, "hello", []byte("hello")); err != nil {
				log.Print(err) // it may have left already
			}
		}
	}
	return sup.Wait()
}
