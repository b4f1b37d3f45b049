// Command cache is a cache behind HTTP that is sharded over a cluster. Any node takes a request
// and asks the key's owner, so a value is normally stored on one node. Nodes can be restarted
// one by one without a failed request. The arguments are the hosts of all nodes:
//
//	export CLUSTER_SECRET=$(openssl rand -base64 32)
//	CLUSTER_BIND=127.0.0.1:4371 go run ./examples/cache -http 127.0.0.1:8081 127.0.0.1:437{1,2} &
//	CLUSTER_BIND=127.0.0.1:4372 go run ./examples/cache -http 127.0.0.1:8082 127.0.0.1:437{1,2} &
//	curl 127.0.0.1:808{1,2}/cache/{apple,pear,plum}
//
// A load balancer should send requests only to the nodes whose /readyz answers 200.
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"
)

// balancerDelay must be longer than the load balancer needs to notice that /readyz fails.
const balancerDelay = 2 * time.Second

func main() {
	addr := flag.String("http", "127.0.0.1:8080", "where to serve HTTP")
	flag.Parse()
	if err := run(*addr, flag.Args()); err != nil {
		log.Fatal(err)
	}
}

func run(addr string, hosts []string) error {
	signalled, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	topologies := []cluster.Topology{{Name: "cache", Strategy: static.Strategy{Hosts: hosts}}}
	sup, err := cluster.New(topologies)
	if err != nil {
		return err
	}
	defer sup.Stop()

	handler, err := newCache(sup)
	if err != nil {
		return err
	}

	// The node gets keys only now that it can answer. The signal must not stop the cluster, because
	// the last HTTP requests still need it.
	if err := sup.Start(context.Background()); err != nil {
		return err
	}
	server := &http.Server{Addr: addr, Handler: handler, ReadHeaderTimeout: 5 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()

	select {
	case err := <-failed:
		return err
	case <-signalled.Done():
		return shutDown(sup, server)
	}
}

// shutDown stops in the order that fails no request.
func shutDown(sup *cluster.Supervisor, server *http.Server) error {
	ctx, cancel := context.WithTimeout(context.Background(), 20*time.Second)
	defer cancel()

	drainErr := sup.Drain(ctx)        // 1. The keys move to other nodes, and /readyz fails.
	time.Sleep(balancerDelay)         // 2. The balancer stops sending requests.
	serverErr := server.Shutdown(ctx) // 3. The last requests finish.
	sup.Stop()                        // 4. The node leaves the cluster.
	return errors.Join(drainErr, serverErr, sup.Wait())
}
