// Command pool uses its own gRPC connections instead of the mesh. The supervisor keeps one ClientConn to each node
// that answers. The first argument is this node, and the rest are its peers. In examples/grpc, run:
//
//	go run ./pool 127.0.0.1:4371 127.0.0.1:4372 &
//	go run ./pool 127.0.0.1:4372 127.0.0.1:4371
//
// Restart or freeze a node, and watch the log. Unlike the mesh, these connections are neither authenticated nor
// encrypted until you give them credentials.
package main

import (
	"context"
	"log"
	"net"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"
	"google.golang.org/grpc"
	"google.golang.org/grpc/credentials/insecure"
	"google.golang.org/grpc/health"
	healthpb "google.golang.org/grpc/health/grpc_health_v1"
)

func main() {
	if len(os.Args) < 2 {
		log.Fatal("usage: pool SELF [PEER...]")
	}
	if err := run(os.Args[1], os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(self string, hosts []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", self)
	if err != nil {
		return err
	}
	server := newServer()
	defer server.Stop()
	served := make(chan error, 1)
	go func() { served <- server.Serve(listener) }()

	pool := &Pool{Options: []grpc.DialOption{grpc.WithTransportCredentials(insecure.NewCredentials())}}
	defer pool.Close()
	sup, err := cluster.Start([]cluster.Topology{topology(pool, self, hosts)})
	if err != nil {
		return err
	}
	defer sup.Stop()

	for {
		select {
		case <-ctx.Done():
			return nil
		case err := <-served:
			return err
		case <-time.After(time.Second):
			callPeers(ctx, sup, pool)
		}
	}
}

// newServer returns a server with the health service, which the pool needs. Register your own services beside it.
func newServer() *grpc.Server {
	server := grpc.NewServer()
	healthpb.RegisterHealthServer(server, health.NewServer())
	return server
}

func topology(pool *Pool, self string, hosts []string) cluster.Topology {
	return cluster.Topology{
		Name:       "peers",
		Strategy:   static.Strategy{Hosts: hosts},
		Connect:    pool.Connect,
		Disconnect: pool.Disconnect,
		ListNodes:  pool.ListNodes,
		Self:       cluster.Node(self),
	}
}

// callPeers calls each of the other members. The health check stands in for a call of your own service.
func callPeers(ctx context.Context, sup *cluster.Supervisor, pool *Pool) {
	for _, member := range sup.Members().All() {
		if member.Self {
			continue
		}

		conn, err := pool.Get(member.Node)
		if err == nil {
			err = check(ctx, conn, time.Second)
		}
		if err != nil {
			log.Printf("calling %s: %v", member.Node, err)
			continue
		}
		log.Printf("%s answered", member.Node)
	}
}
