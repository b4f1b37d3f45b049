package main

import (
	"context"
	"fmt"
	"log"
	"net/http"
	"sync"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/libcluster-go/cluster/web"
)

// A cache is one node's shard. A real one would also limit its size and expire values.
type cache struct {
	sup    *cluster.Supervisor
	values sync.Map
}

// newCache serves a shard to the other nodes, and returns the handler for clients.
func newCache(sup *cluster.Supervisor) (http.Handler, error) {
	c := &cache{sup: sup}
	if err := sup.Mesh().Respond("get", c.lookUp); err != nil {
		return nil, err
	}

	mux := http.NewServeMux()
	mux.HandleFunc("GET /cache/{key}", c.get)
	mux.Handle("GET /readyz", web.Handler(sup))
	return mux, nil
}

// get asks the key's owner, which may be this node. If the owner has crashed or is cut off, it
// asks the member that is next in line.
func (c *cache) get(w http.ResponseWriter, r *http.Request) {
	key := r.PathValue("key")
	owners, err := c.sup.Owners(key, 2)
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}

	for _, owner := range owners {
		ctx, cancel := context.WithTimeout(r.Context(), 3*time.Second)
		value, err := c.sup.Mesh().Request(ctx, owner.Node, "get", []byte(key))
		cancel()
		if err == nil {
			w.Header().Set("Content-Type", "text/plain; charset=utf-8")
			_, _ = w.Write(value) // fails if the client has gone
			return
		}
		log.Printf("an owner doesn't answer: %v", err)
	}
	http.Error(w, "no owner of the key answers", http.StatusBadGateway)
}

// lookUp answers for any key, because nodes disagree about owners for a moment after a change.
func (c *cache) lookUp(_ context.Context, request mesh.Message) ([]byte, error) {
	key := string(request.Data)
	if value, ok := c.values.Load(key); ok {
		return value.([]byte), nil
	}

	// Query your database here.
	value := fmt.Appendf(nil, "%s, loaded by %s at %s\n", key, c.sup.Mesh().Self(), time.Now().Format(time.TimeOnly))
	c.values.Store(key, value)
	return value, nil
}
