// This program counts the visits to each key. It has the arguments of examples/cache, and the name of its executable
// selects a release: "retyped" stores another type, and "rerouted" has another pattern. As "internal", it's a different
// service in the same cluster.
package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"path/filepath"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/web"
	"github.com/libcluster-go/cluster/status/statushttp"
	"github.com/libcluster-go/cluster/strategy/static"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	release, topology, pattern := filepath.Base(os.Args[0]), "public", "/count/{key}"
	switch release {
	case "rerouted":
		pattern = "/visits/{key}"
	case "internal":
		topology, pattern = "internal", "/jobs/{key}"
	}
	sup, err := cluster.New([]cluster.Topology{{Name: topology, Strategy: static.Strategy{Hosts: os.Args[1:]}}})
	must(err)

	var visit http.HandlerFunc
	switch release {
	case "retyped":
		visit = newVisit(sup, func(v *struct{ Visits []bool }) int { v.Visits = append(v.Visits, true); return len(v.Visits) })
	case "internal":
		visit = func(http.ResponseWriter, *http.Request) { log.Print("INTERNAL HANDLER") }
	default:
		visit = newVisit(sup, func(v *struct{ Visits int }) int { v.Visits++; return v.Visits })
	}
	http.Handle("/count/{key}", visit)
	http.Handle("/visits/{key}", visit)
	http.Handle("/readyz", statushttp.ReadinessHandler(sup))
	http.HandleFunc("/unavailable", func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, sup.Status().Maps[0].Unavailable)
	})

	options := web.Options{Delay: time.Second, Routes: []web.Route{{Pattern: pattern, Key: key}}}
	must(web.Serve(ctx, sup, &http.Server{Addr: os.Getenv("HTTP_ADDR"), Handler: http.DefaultServeMux}, options))
}

func key(r *http.Request) string { return r.PathValue("key") }

func newVisit[V any](sup *cluster.Supervisor, add func(*V) int) http.HandlerFunc {
	visits, err := keyed.New(sup, "visits", keyed.Options[V]{})
	must(err)
	return func(w http.ResponseWriter, r *http.Request) {
		var count int
		switch err := visits.Do(r.Context(), key(r), func(v *V) error { count = add(v); return nil }); {
		case errors.Is(err, keyed.ErrUnavailable):
			fmt.Fprint(w, "unavailable")
		case err != nil:
			http.Error(w, err.Error(), http.StatusInternalServerError)
		default:
			fmt.Fprint(w, count)
		}
	}
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
