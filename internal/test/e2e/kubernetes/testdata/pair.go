// This program runs a singleton with a lease in the pods of examples/kubernetes.
package main

import (
	"context"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/layers/web"
	"github.com/libcluster-go/cluster/status/statushttp"
	"github.com/libcluster-go/cluster/strategy/kubernetes"
)

func start() (*cluster.Supervisor, error) {
	pods := kubernetes.Strategy{Service: "web-nodes"} // or sqltable.Strategy{DB: db, CreateTable: true}
	sup, err := cluster.Start([]cluster.Topology{{Name: "web", Strategy: pods}}, cluster.WithLease(pods))
	return sup, err
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	sup, err := start()
	if err != nil {
		log.Fatal(err)
	}
	go singleton.Run(ctx, sup, singleton.Job{Name: "job", Run: func(ctx context.Context) error {
		<-ctx.Done()
		return nil
	}})

	mux := http.NewServeMux()
	mux.Handle("/readyz", statushttp.ReadinessHandler(sup))
	go http.ListenAndServe(os.Getenv("ADMIN_ADDR"), statushttp.Handler(sup))
	if err := web.Serve(ctx, sup, &http.Server{Addr: ":8080", Handler: mux}, web.Options{}); err != nil {
		log.Fatal(err)
	}
}
