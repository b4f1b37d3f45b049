// Command rooms is a game server whose rooms live in memory, and follow their owners when nodes restart,
// come or go. keyed.go is the part to copy, and says what a crash or a partition loses. The arguments are
// the hosts of all nodes:
//
//	export CLUSTER_SECRET=$(openssl rand -base64 32)
//	CLUSTER_BIND=127.0.0.1:4371 go run ./examples/rooms -http 127.0.0.1:8081 127.0.0.1:437{1,2} &
//	CLUSTER_BIND=127.0.0.1:4372 go run ./examples/rooms -http 127.0.0.1:8082 127.0.0.1:437{1,2} &
//	curl -X POST 127.0.0.1:8081/rooms/lobby/ann
//	curl -X POST 127.0.0.1:8082/rooms/lobby/bob
//
// Stop either node with SIGTERM, and play on with the other.
package main

import (
	"context"
	"errors"
	"flag"
	"log"
	"net"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"
)

func main() {
	addr := flag.String("http", "127.0.0.1:8080", "where to serve HTTP")
	delay := flag.Duration("delay", 5*time.Second, "how long the load balancer needs to notice that /readyz fails")
	flag.Parse()
	if err := run(*addr, *delay, flag.Args()); err != nil {
		log.Fatal(err)
	}
}

func run(addr string, delay time.Duration, hosts []string) error {
	signalled, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	sup, err := cluster.New([]cluster.Topology{{Name: "rooms", Strategy: static.Strategy{Hosts: hosts}}})
	if err != nil {
		return err
	}
	defer sup.Stop()

	// A node that can't serve must not get rooms, so it listens before it joins.
	listener, err := net.Listen("tcp", addr)
	if err != nil {
		return err
	}

	// The signal must not stop the cluster, because the rooms have to move first.
	running, cancel := context.WithCancel(context.Background())
	defer cancel()
	g, err := newGame(sup)
	if err := errors.Join(err, sup.Start(running)); err != nil {
		return err
	}
	go g.rooms.run(running)

	server := &http.Server{Handler: g.handler(), ReadHeaderTimeout: 5 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.Serve(listener) }()
	select {
	case err = <-failed:
	case <-signalled.Done():
	}

	// This is the order of web.Serve, with one more step for the rooms.
	ctx, cancel := context.WithTimeout(context.Background(), delay+20*time.Second)
	defer cancel()
	err = errors.Join(err, sup.Drain(ctx), g.rooms.waitEmpty(ctx))
	time.Sleep(delay)
	err = errors.Join(err, server.Shutdown(ctx))
	sup.Stop()
	return errors.Join(err, sup.Wait())
}
