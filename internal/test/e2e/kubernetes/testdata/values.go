// This program is like examples/rooms, but each room has 1 kB, and one request can play in many rooms.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strings"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/rpc"
	"github.com/libcluster-go/cluster/layers/web"
	"github.com/libcluster-go/cluster/status/statushttp"
	"github.com/libcluster-go/cluster/strategy/kubernetes"
)

type room struct {
	Moves int
	Board string
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	sup, err := cluster.New([]cluster.Topology{{Name: "web", Strategy: kubernetes.Strategy{Service: "web-nodes"}}})
	must(err)
	rooms, err := keyed.New(sup, "rooms", keyed.Options[room]{IdleTimeout: time.Hour})
	must(err)

	play := rpc.Method[string, int]{Name: "play"}
	must(play.Serve(sup, func(ctx context.Context, name string) (moves int, err error) {
		err = rooms.Do(ctx, name, func(r *room) error {
			*r = room{r.Moves + 1, strings.Repeat("x", 1000)}
			moves = r.Moves
			return nil
		})
		return moves, err
	}))

	// The names are separated by commas. The answer is about the room with the fewest moves.
	http.HandleFunc("POST /rooms/{names}/{player}", func(w http.ResponseWriter, r *http.Request) {
		fewest := 0
		for i, name := range strings.Split(r.PathValue("names"), ",") {
			moves, err := play.CallOwner(r.Context(), sup, name, name)
			if err != nil {
				http.Error(w, err.Error(), http.StatusServiceUnavailable)
				return
			}
			if i == 0 || moves < fewest {
				fewest = moves
			}
		}
		fmt.Fprintf(w, `{"Moves": %d}`, fewest)
	})
	http.Handle("/readyz", statushttp.ReadinessHandler(sup))
	go http.ListenAndServe(os.Getenv("ADMIN_ADDR"), statushttp.Handler(sup))
	must(web.Serve(ctx, sup, &http.Server{Addr: ":8080"}, web.Options{Delay: 5 * time.Second}))

	var usage syscall.Rusage
	must(syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	log.Printf("peak memory: %d MiB", usage.Maxrss>>10)
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
