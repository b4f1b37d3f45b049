// This is the program in docs/kubernetes.md. TestPods in internal/test/e2e/kubernetes runs it.
package main

import (
	"context"
	"errors"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/status/statushttp"
	"github.com/libcluster-go/cluster/strategy/kubernetes"
)

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	sup, err := cluster.Start([]cluster.Topology{{
		Name:     "pods",
		Strategy: kubernetes.Strategy{Service: os.Getenv("PEER_SERVICE")},
	}})
	if err != nil {
		return err
	}
	defer sup.Stop()

	mux := http.NewServeMux() // add your own handlers here
	mux.Handle("/readyz", statushttp.ReadinessHandler(sup))

	server := &http.Server{Addr: ":8080", Handler: mux, ReadHeaderTimeout: 10 * time.Second}
	failed := make(chan error, 1)
	go func() { failed <- server.ListenAndServe() }()

	select {
	case err := <-failed:
		return err
	case <-ctx.Done():
	}

	shutdown, cancel := context.WithTimeout(context.Background(), 30*time.Second)
	defer cancel()
	err = sup.Drain(shutdown)   // stop taking cluster work, and start failing /readyz
	time.Sleep(5 * time.Second) // keep serving until Kubernetes stops sending traffic
	return errors.Join(err, server.Shutdown(shutdown))
}
