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
	sup, err := cluster.New([]cluster.Topology{{Name: "node", Strategy: static.Strategy{Hosts: hosts}}})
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
		if event.Kind == cluster.NodeConnected {
			greet(ctx, sup.Mesh(), event.Node)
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
