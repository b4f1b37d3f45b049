package main

import (
	"database/sql"
	"errors"
	"fmt"
	"log"
	"net/http"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/layers/web"
	"github.com/libcluster-go/cluster/status/statushttp"
)

// routes sends a key's reads and writes to its owner, so that a row is cached once and clients read their own writes.
func routes() []web.Route {
	return []web.Route{{Pattern: "/cache/{key}", Key: func(r *http.Request) string { return r.PathValue("key") }}}
}

func newHandler(sup *cluster.Supervisor, rows *cache[string]) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("GET /readyz", statushttp.ReadinessHandler(sup))

	mux.HandleFunc("GET /cache/{key}", func(w http.ResponseWriter, r *http.Request) {
		switch row, err := rows.get(r.Context(), r.PathValue("key")); {
		case errors.Is(err, sql.ErrNoRows):
			http.NotFound(w, r)
		case err != nil:
			log.Print(err)
			http.Error(w, "the database is unavailable", http.StatusServiceUnavailable)
		default:
			w.Header().Set("Content-Type", "text/plain; charset=utf-8")
			fmt.Fprintln(w, row)
		}
	})

	mux.HandleFunc("POST /cache/{key}", func(w http.ResponseWriter, r *http.Request) {
		// Write to your database here. Another service that has written a row can also send this request.
		if err := rows.changed(r.Context(), r.PathValue("key")); err != nil {
			http.Error(w, err.Error(), http.StatusInternalServerError)
		}
	})
	return mux
}
