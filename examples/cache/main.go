// Command cache is a sharded, read-only cache in front of a database. cache.go is the part to copy. The arguments are
// the hosts of all nodes. README.md says how to run it.
package main

import (
	"cmp"
	"context"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/layers/web"
	"github.com/libcluster-go/cluster/strategy/static"
)

// balancerDelay is how long a stopping node keeps serving. It must be longer than the load balancer needs to notice
// that /readyz fails.
const balancerDelay = 2 * time.Second

func main() {
	if err := run(cmp.Or(os.Getenv("HTTP_ADDR"), "127.0.0.1:8080"), os.Args[1:]); err != nil {
		log.Fatal(err)
	}
}

func run(addr string, hosts []string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	sup, err := cluster.New([]cluster.Topology{{Name: "cache", Strategy: static.Strategy{Hosts: hosts}}})
	if err != nil {
		return err
	}
	rows, err := newCache(sup, pretendQuery(sup))
	if err != nil {
		return err
	}
	defer rows.close()

	// Serve starts the node, so it gets keys only now that it can answer. After the signal, its keys move to
	// other nodes, and the last requests finish, before it leaves.
	server := &http.Server{
		Addr: addr, Handler: newHandler(sup, rows), ReadHeaderTimeout: 5 * time.Second, MaxHeaderBytes: 16 << 10,
	}
	return web.Serve(ctx, sup, server, web.Options{Delay: balancerDelay, Routes: routes()})
}

// pretendQuery stands in for your database.
func pretendQuery(sup *cluster.Supervisor) func(context.Context, string) (string, error) {
	return func(_ context.Context, key string) (string, error) {
		return fmt.Sprintf("%s, loaded by %s at %s", key, sup.Mesh().Self(), time.Now().Format(time.TimeOnly)), nil
	}
}
