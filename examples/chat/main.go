// Command chat is a chat for browsers, with rooms, direct messages, and lists of who is online and who is typing. Each
// browser has one WebSocket, on whichever node it reaches. In this directory, make a secret:
//
//	openssl rand -base64 32 >.secret
//
// Then start a node:
//
//	LIBCLUSTER_SECRET=$(<.secret) LIBCLUSTER_BIND=127.0.0.1:0 HTTP_ADDR=127.0.0.1:8081 go run .
//
// Open http://127.0.0.1:8081/. Then start more nodes with other ports, which find each other, and open one window for
// each. Stop a node and start it again: its browsers reconnect, and nobody sees them leave if that takes less than five
// seconds. Nothing is stored, so they miss what is said in between. See layers/docs/realtime.md.
//
// If you give a node ADMIN_ADDR=127.0.0.1:6060, http://localhost:6060 shows its status page.
package main

import (
	"cmp"
	"context"
	"flag"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/layers/web"
	"github.com/libcluster-go/cluster/status/statushttp"
	"github.com/libcluster-go/cluster/strategy/local"
)

func main() {
	delay := flag.Duration("delay", 0, "how long a load balancer needs to notice that /readyz fails")
	flag.Parse()
	if err := run(cmp.Or(os.Getenv("HTTP_ADDR"), "127.0.0.1:8080"), *delay); err != nil {
		log.Fatal(err)
	}
}

func run(addr string, delay time.Duration) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()

	sup, err := cluster.New([]cluster.Topology{{Name: "chat", Strategy: local.Strategy{Cluster: "chat"}}})
	if err != nil {
		return err
	}
	defer sup.Stop()

	handler, err := newChat(sup)
	if err != nil {
		return err
	}

	// The status page is private, so it has its own port.
	if addr := os.Getenv("ADMIN_ADDR"); addr != "" {
		go func() { log.Print(http.ListenAndServe(addr, statushttp.Handler(sup))) }()
	}

	server := &http.Server{Addr: addr, Handler: handler, ReadHeaderTimeout: 5 * time.Second, MaxHeaderBytes: 16 << 10}
	return web.Serve(ctx, sup, server, web.Options{Delay: delay})
}
