// Command node is one node of a cluster. Its arguments are the hosts of all nodes, and it
// greets each node that it is linked with. Start several with the same secret, here two:
//
//	export CLUSTER_SECRET=$(openssl rand -base64 32)
//	CLUSTER_BIND=127.0.0.1:4371 go run ./examples/node 127.0.0.1:4371 127.0.0.1:4372 &
//	CLUSTER_BIND=127.0.0.1:4372 go run ./examples/node 127.0.0.1:4371 127.0.0.1:4372
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	err := run(ctx, os.Args[1:])
	stop()
	if err != nil {
		log.Fatal(err)
	}
}

// run runs a node until ctx is done.
func run(ctx context.Context, hosts []string) error {
	// Handlers in the configuration are in place before the first peer connects.
	sup, err := cluster.Start(ctx,
		[]cluster.Topology{{Name: "node", Strategy: static.Strategy{Hosts: hosts}}},
		cluster.WithMesh(mesh.Config{Handlers: map[string]mesh.Handler{"hello": onHello}}))
	if err != nil {
		return err
	}

	for event := range sup.Events(ctx) {
		switch event := event.(type) {
		case cluster.CurrentLinks: // the first event, with the nodes that are linked already
			greet(ctx, sup.Mesh(), event.Nodes...)
		case cluster.NodeConnected:
			greet(ctx, sup.Mesh(), event.Node)
		}
	}
	return sup.Wait()
}

func greet(ctx context.Context, m *mesh.Mesh, nodes ...cluster.Node) {
	for _, node := range nodes {
		if err := m.Send(ctx, node, "hello", []byte("hello")); err != nil {
			log.Print(err) // the node may have left again
		}
	}
}

func onHello(_ context.Context, msg mesh.Message) { log.Printf("%s says: %s", msg.From, msg.Data) }
