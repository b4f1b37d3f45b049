// Command kubernetes is one node of a cluster. It greets every other node that it is
// linked with. CLUSTER_TOPOLOGY says how it finds them: through the Kubernetes API in
// production, and with local:// on a laptop. README.md says how to run it.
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
	topologies, err := fromurl.Topologies(os.Getenv(fromurl.EnvTopology), map[string]fromurl.Parser{
		"kubernetes": fromurl.Fields(kubernetes.Strategy{PortName: "cluster"}),
		"local":      fromurl.Fields(local.Strategy{}),
	})
	if err != nil {
		log.Fatal(err)
	}

	// Kubernetes sends SIGTERM before it removes a pod.
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err = run(ctx, topologies)
	stop()
	if err != nil {
		log.Fatal(err)
	}
}

// run runs a node until ctx is done. The mesh takes its secret from CLUSTER_SECRET.
func run(ctx context.Context, topologies []cluster.Topology) error {
	sup, err := cluster.New(topologies)
	if err != nil {
		return err
	}
	defer sup.Stop()

	// The handler is in place before the first peer connects.
	if err := sup.Mesh().Handle("hello", onHello); err != nil {
		return err
	}
	events := sup.Events(ctx)
	if err := sup.Start(ctx); err != nil {
		return err
	}

	for event := range events {
		if connected, ok := event.(cluster.NodeConnected); ok {
			greet(ctx, sup.Mesh(), connected.Node)
		}
	}
	return sup.Wait()
}

func greet(ctx context.Context, m *mesh.Mesh, node cluster.Node) {
	if err := m.Send(ctx, node, "hello", []byte("hello")); err != nil {
		log.Print(err) // the node may have left again
	}
}

func onHello(_ context.Context, msg mesh.Message) { log.Printf("%s says: %s", msg.From, msg.Data) }
