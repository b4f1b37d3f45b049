// Package web serves a cluster's status as a web page and as JSON. Mount its handler next
// to pprof:
//
//	http.Handle("/debug/cluster/", web.Handler(sup))
//
// The last part of a request's path selects the response:
//
//   - /debug/cluster/ is a page that updates live.
//   - /debug/cluster/status.json is a [Status] as JSON.
//   - /debug/cluster/readyz answers 200 while this node is ready, and 503 while it is
//     joining or stopping; see [cluster.Supervisor.WaitReady] and [cluster.Supervisor.Drain].
//     With ?nodes=2, it also answers 503 while fewer than two other nodes are linked.
//
// Anyone who can read the page learns the addresses and metadata of all nodes, so don't
// expose it to the internet.
//
// # Readiness on Kubernetes and Docker Swarm
//
// With ?nodes, pods become ready only once they have found each other. But a headless
// service lists only pods that are ready, so they would wait for each other forever. Set
// publishNotReadyAddresses: true on the service. Swarm lists only healthy tasks and has no
// such setting, so don't use ?nodes in its health checks.
package web

import (
	"cmp"
	"context"
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"path"
	"strconv"
	"strings"
	"time"

	"github.com/libcluster-go/cluster"
)

//go:embed page.html page.css page.js
var files embed.FS

// A Status is the content of status.json: the fields of [cluster.Status], and three more.
type Status struct {
	cluster.Status

	// Cluster is the name of the mesh's cluster. It is empty without a name or a mesh.
	Cluster string `json:"cluster,omitempty"`
	// Time is the clock of this node.
	Time time.Time `json:"time"`
	// Events are the latest 200, oldest first.
	Events []Event `json:"events"`
}

type handler struct {
	sup    *cluster.Supervisor
	recent recent
}

// Handler returns a handler that shows the status of sup. It remembers the latest events
// from now on, with one goroutine that ends when sup has stopped.
func Handler(sup *cluster.Supervisor) http.Handler {
	h := &handler{sup: sup}
	go h.recent.follow(sup.Events(context.Background()))
	return h
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-cache")
	w.Header().Set("Content-Security-Policy", "default-src 'self'; img-src data:; frame-ancestors 'none'")
	switch name := path.Base(r.URL.Path); {
	case r.URL.Path == "" || strings.HasSuffix(r.URL.Path, "/"): // empty behind http.StripPrefix
		http.ServeFileFS(w, r, files, "page.html")
	case name == "status.json":
		w.Header().Set("Content-Type", "application/json")
		_ = json.NewEncoder(w).Encode(Status{h.sup.Status(), h.sup.Mesh().Cluster(), time.Now(), h.recent.list()}) // fails if the client has gone
	case name == "readyz":
		h.ready(w, r)
	default:
		http.ServeFileFS(w, r, files, name)
	}
}

var errNotReady = errors.New("not ready")

// ready checks readiness once. It doesn't wait, because probes are repeated.
func (h *handler) ready(w http.ResponseWriter, r *http.Request) {
	text := r.FormValue("nodes")
	n, err := strconv.Atoi(cmp.Or(text, "0"))
	if err != nil {
		http.Error(w, fmt.Sprintf("nodes is %q; want how many other nodes must be linked, such as 2", text), http.StatusBadRequest)
		return
	}
	ctx, cancel := context.WithCancelCause(r.Context())
	cancel(errNotReady)
	err = h.sup.WaitReady(ctx)
	if err == nil {
		err = h.sup.WaitNodes(ctx, n)
	}
	if err != nil {
		http.Error(w, err.Error(), http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ready")
}
