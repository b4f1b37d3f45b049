// This program subscribes to a topic, and has another node publish to it immediately. It has the arguments of
// examples/cache. The upgrade test builds it with today's library and with that of an older commit, so it must compile
// with both.
package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"os"
	"os/signal"
	"strconv"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/layers/web"
	"github.com/libcluster-go/cluster/status/statushttp"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
)

const messages = 20

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	sup, err := cluster.New([]cluster.Topology{{Name: "topics", Strategy: static.Strategy{Hosts: os.Args[1:]}}})
	if err != nil {
		log.Fatal(err)
	}

	handle := func(pattern string, f func(*mesh.Mesh, *http.Request) error) {
		http.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
			if err := f(sup.Mesh(), r); err != nil {
				http.Error(w, err.Error(), http.StatusInternalServerError)
			}
		})
	}
	handle("/publish/{topic}", publish)
	handle("/listen/{topic}/{publisher}", listen)
	http.Handle("/readyz", statushttp.ReadinessHandler(sup))

	server := &http.Server{Addr: os.Getenv("HTTP_ADDR"), Handler: http.DefaultServeMux}
	if err := web.Serve(ctx, sup, server, web.Options{Delay: time.Second}); err != nil {
		log.Fatal(err)
	}
}

func publish(m *mesh.Mesh, r *http.Request) error {
	for i := range messages {
		if err := m.Publish(r.Context(), r.PathValue("topic"), []byte(strconv.Itoa(i))); err != nil {
			return err
		}
	}
	return nil
}

// listen fails unless all messages arrive in order, and without a gap.
func listen(m *mesh.Mesh, r *http.Request) error {
	events := make(chan string, 2*messages)
	s := mesh.Subscriber{Message: func(_ context.Context, msg mesh.Message) { events <- string(msg.Data) }}
	switch gap := any(&s.Gap).(type) {
	case *func(cluster.Node):
		*gap = func(from cluster.Node) { events <- "a gap from " + string(from) }
	case *func(context.Context, cluster.Node):
		*gap = func(_ context.Context, from cluster.Node) { events <- "a gap from " + string(from) }
	}
	unsubscribe, err := m.Subscribe(r.PathValue("topic"), s)
	if err != nil {
		return err
	}
	defer unsubscribe()

	response, err := http.Get("http://" + r.PathValue("publisher") + ":8080/publish/" + r.PathValue("topic"))
	if err != nil {
		return err
	}
	_ = response.Body.Close()

	for i := range messages {
		select {
		case got := <-events:
			if got != strconv.Itoa(i) {
				return fmt.Errorf("got %s instead of message %d", got, i)
			}
		case <-time.After(5 * time.Second):
			return fmt.Errorf("message %d is lost; the publisher has answered %s", i, response.Status)
		}
	}
	return nil
}
