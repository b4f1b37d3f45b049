// Command basic is the README's first program. It connects to the hosts in its arguments, and prints the cluster's
// members whenever they change. In the checkout, make a secret:
//
//	openssl rand -base64 32 >.secret
//
// Then run one line in each of three terminals:
//
//	LIBCLUSTER_SECRET=$(<.secret) LIBCLUSTER_BIND=127.0.0.1:4371 go run ./examples/basic 127.0.0.1:437{1,2,3}
//	LIBCLUSTER_SECRET=$(<.secret) LIBCLUSTER_BIND=127.0.0.1:4372 go run ./examples/basic 127.0.0.1:437{1,2,3}
//	LIBCLUSTER_SECRET=$(<.secret) LIBCLUSTER_BIND=127.0.0.1:4373 go run ./examples/basic 127.0.0.1:437{1,2,3}
//
// Now stop a node with Ctrl-C, and start it again.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"
)

func main() {
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer cancel()

	hosts := static.Strategy{Hosts: os.Args[1:]}
	sup, err := cluster.Start([]cluster.Topology{{Name: "web", Strategy: hosts}})
	if err != nil {
		log.Fatal(err)
	}
	defer sup.Stop()

	for members := range sup.WatchMembers(ctx) {
		fmt.Println("members:", members.Len())
		for _, m := range members.All() {
			if m.Linked {
				fmt.Println(" ", m.Node, m.State)
			} else {
				fmt.Println(" ", m.Node, "not linked") // but another member still reports it
			}
		}
	}
}
