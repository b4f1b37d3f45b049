// This program keeps a counter for each key, and runs two singletons. It has the arguments of examples/cache.
// The upgrade test builds it with today's library and with that of an older commit, so it must compile with both.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/singleton"
	"github.com/libcluster-go/cluster/layers/web"
	"github.com/libcluster-go/cluster/status/statushttp"
	"github.com/libcluster-go/cluster/strategy/static"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	sup, err := cluster.New([]cluster.Topology{{Name: "counters", Strategy: static.Strategy{Hosts: os.Args[1:]}}})
	must(err)
	counters, err := keyed.New(sup, "counters", keyed.Options[int]{IdleTimeout: time.Hour})
	must(err)
	for name, quorum := range map[string]int{"default": 0, "quorum": 3} {
		run := func(ctx context.Context) error { return job(ctx, name) }
		go func() { log.Print(singleton.Run(ctx, sup, singleton.Job{Name: name, MinMembers: quorum, Run: run})) }()
	}

	key := func(r *http.Request) string { return r.PathValue("key") }
	http.Handle("/readyz", statushttp.ReadinessHandler(sup))
	http.HandleFunc("/count/{key}", func(w http.ResponseWriter, r *http.Request) {
		var count int
		err := counters.Do(r.Context(), key(r), func(n *int) error {
			*n++
			count = *n
			return nil
		})
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		fmt.Fprint(w, count)
	})

	options := web.Options{Delay: time.Second, Routes: []web.Route{{Pattern: "/count/{key}", Key: key}}}
	must(web.Serve(ctx, sup, &http.Server{Addr: os.Getenv("HTTP_ADDR"), Handler: http.DefaultServeMux}, options))
}

func job(ctx context.Context, name string) error {
	log.Print("JOB ", name, " starts ", time.Now().UnixNano())
	<-ctx.Done()
	time.Sleep(200 * time.Millisecond) // a successor that didn't wait would overlap
	log.Print("JOB ", name, " ends ", time.Now().UnixNano())
	return nil
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
