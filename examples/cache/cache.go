package main

import (
	"fmt"
	"net/http"
	"sync"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/web"
)

// routes sends each request to its key's owner.
func routes() []web.Route {
	return []web.Route{{Pattern: "GET /cache/{key}", Key: func(r *http.Request) string { return r.PathValue("key") }}}
}

// newCache returns one node's shard. A real one would also limit its size and expire values. Values that
// change belong in package keyed, because this map becomes stale when a key moves away and comes back.
func newCache(sup *cluster.Supervisor) http.Handler {
	var values sync.Map

	mux := http.NewServeMux()
	mux.Handle("GET /readyz", web.Handler(sup))
	mux.HandleFunc("GET /cache/{key}", func(w http.ResponseWriter, r *http.Request) {
		key := r.PathValue("key")
		value, ok := values.Load(key)
		if !ok {
			// Query your database here.
			value = fmt.Sprintf("%s, loaded by %s at %s", key, sup.Mesh().Self(), time.Now().Format(time.TimeOnly))
			values.Store(key, value)
		}

		w.Header().Set("Content-Type", "text/plain; charset=utf-8")
		fmt.Fprintln(w, value)
	})
	return mux
}
