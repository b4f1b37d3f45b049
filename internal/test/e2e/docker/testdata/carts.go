// This program keeps shopping carts, and changes some all the time. Its arguments are the addresses of all nodes.
package main

import (
	"context"
	"encoding/json"
	"log"
	"math/rand/v2"
	"net/http"
	"os"
	"os/signal"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/layers/keyed"
	"github.com/libcluster-go/cluster/layers/web"
	"github.com/libcluster-go/cluster/strategy/static"
)

type cart struct {
	Visits int
	Lines  []line
}

type line struct {
	ProductID  int64 `json:"product_id"`
	Quantity   int   `json:"quantity"`
	PriceCents int64 `json:"price_cents"`
	GiftWrap   bool  `json:"gift_wrap"`
}

func linesOf(id int) []line {
	random, lines := rand.New(rand.NewPCG(uint64(id), 0)), make([]line, 200)
	for i := range lines {
		lines[i] = line{ProductID: random.Int64N(1e7), Quantity: 1 + random.IntN(3), PriceCents: random.Int64N(1e4)}
	}
	return lines
}

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	count, err := strconv.Atoi(os.Getenv("CARTS"))
	must(err)
	sup, err := cluster.New([]cluster.Topology{{Name: "carts", Strategy: static.Strategy{Hosts: os.Args[1:]}}})
	must(err)
	carts, err := keyed.New(sup, "carts", keyed.Options[cart]{})
	must(err)

	ifOwned := func(id int, f func(*cart) error) error {
		if owner, err := sup.Owner(strconv.Itoa(id)); err != nil || !owner.Self {
			return err
		}
		return carts.Do(ctx, strconv.Itoa(id), f)
	}
	go func() {
		for range time.Tick(10 * time.Millisecond) {
			_ = ifOwned(rand.N(count), func(c *cart) error { // it fails during a failover
				if c.Lines == nil {
					return keyed.Unchanged
				}
				c.Visits++
				return nil
			})
		}
	}()

	serve("/status", func(*http.Request) (any, error) { return sup.Status(), nil })
	serve("/fill", func(*http.Request) (_ any, err error) {
		for id := 0; id < count && err == nil; id++ {
			err = ifOwned(id, func(c *cart) error { c.Lines = linesOf(id); return nil })
		}
		return nil, err
	})
	serve("/intact", func(r *http.Request) (any, error) {
		var ids []int
		err := carts.Each(r.Context(), func(key string, c *cart) error {
			if id, _ := strconv.Atoi(key); slices.Equal(c.Lines, linesOf(id)) {
				ids = append(ids, id)
			}
			return keyed.Unchanged
		})
		return ids, err
	})
	serve("/heap", func(*http.Request) (any, error) {
		runtime.GC()
		live := []metrics.Sample{{Name: "/gc/heap/live:bytes"}}
		metrics.Read(live)
		return live[0].Value.Uint64(), nil
	})
	serve("/gomemlimit/{bytes}", func(r *http.Request) (any, error) {
		limit, err := strconv.ParseInt(r.PathValue("bytes"), 10, 64)
		debug.SetMemoryLimit(limit)
		debug.FreeOSMemory()
		return nil, err
	})

	server := &http.Server{Addr: os.Getenv("HTTP_ADDR"), Handler: http.DefaultServeMux}
	must(web.Serve(ctx, sup, server, web.Options{}))
}

func serve(pattern string, f func(*http.Request) (any, error)) {
	http.HandleFunc(pattern, func(w http.ResponseWriter, r *http.Request) {
		result, err := f(r)
		if err != nil {
			http.Error(w, err.Error(), http.StatusServiceUnavailable)
			return
		}
		_ = json.NewEncoder(w).Encode(result)
	})
}

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
