// This program logs each routed request, and echoes on upgraded connections. It has the arguments of examples/cache.
// The upgrade test builds it with today's library and with that of an older commit, so it must compile with both.
package main

import (
	"context"
	"fmt"
	"io"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/layers/web"
	"github.com/libcluster-go/cluster/status/statushttp"
	"github.com/libcluster-go/cluster/strategy/static"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	sup, err := cluster.New([]cluster.Topology{{Name: "routes", Strategy: static.Strategy{Hosts: os.Args[1:]}}})
	must(err)

	http.Handle("/readyz", statushttp.ReadinessHandler(sup))
	http.HandleFunc("/keys/{key}/log", func(http.ResponseWriter, *http.Request) { log.Print("HANDLED") })
	http.HandleFunc("/keys/{key}/echo", func(w http.ResponseWriter, _ *http.Request) {
		conn, _, err := http.NewResponseController(w).Hijack()
		must(err)
		defer conn.Close()
		fmt.Fprint(conn, "HTTP/1.1 101 Switching Protocols\r\nConnection: Upgrade\r\nUpgrade: echo\r\n\r\n")
		io.Copy(conn, conn)
	})

	key := func(r *http.Request) string { return r.PathValue("key") }
	options := web.Options{Delay: time.Second, Routes: []web.Route{{Pattern: "/keys/{key}/", Key: key}}}
	must(web.Serve(ctx, sup, &http.Server{Addr: os.Getenv("HTTP_ADDR"), Handler: http.DefaultServeMux}, options))
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
