// This program keeps a cart for each key, and has the arguments of examples/cache. With NOTES set, it's the next release,
// whose carts and items have another field.
package main

import (
	"context"
	"encoding/json"
	"log"
	"net/http"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/web"
	"github.com/libcluster-go/cluster/status/statushttp"
	"github.com/libcluster-go/cluster/strategy/static"
)

type item struct{ Count int }

type cart struct{ Items []item }

type notedItem struct {
	Count int
	Note  string
}

type notedCart struct {
	Items []notedItem
	Note  string
}

func main() {
	if os.Getenv("NOTES") == "" {
		serve(func(c *cart, _ string) {
			if c.Items == nil {
				c.Items = make([]item, 1)
			}
			c.Items[0].Count++
		})
		return
	}
	serve(func(c *notedCart, note string) {
		if c.Items == nil {
			c.Items = make([]notedItem, 1)
		}
		c.Items[0].Count++
		if note != "" {
			c.Note, c.Items[0].Note = note, note
		}
	})
}

func serve[Cart any](change func(c *Cart, note string)) {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()

	sup, err := cluster.New([]cluster.Topology{{Name: "carts", Strategy: static.Strategy{Hosts: os.Args[1:]}}})
	must(err)
	carts, err := keyed.New(sup, "carts", keyed.Options[Cart]{})
	must(err)

	http.Handle("/readyz", statushttp.ReadinessHandler(sup))
	http.HandleFunc("/carts/{key}", func(w http.ResponseWriter, r *http.Request) {
		var reply []byte
		err := carts.Do(r.Context(), r.PathValue("key"), func(c *Cart) (err error) {
			change(c, r.FormValue("note"))
			reply, err = json.Marshal(c)
			return err
		})
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		w.Write(reply)
	})

	// Without a route, each request brings its cart to the node that got it.
	must(web.Serve(ctx, sup, &http.Server{Addr: os.Getenv("HTTP_ADDR"), Handler: http.DefaultServeMux}, web.Options{Delay: time.Second}))
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
