package statushttp

import (
	"context"
	"embed"
	"encoding/json"
	"net/http"
	"path"
	"strings"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/diagnostics"
	"github.com/libcluster-go/cluster/internal/layer"
)

//go:embed page.html page.css page.js
var files embed.FS

// A report is the content of status.json: the supervisor's status, with the time and recent events.
type report struct {
	diagnostics.Status

	// Time is this node's current time, so that the page needn't trust the browser's clock.
	Time time.Time `json:"time"`
	// Events are this node's latest 200 events, oldest first.
	Events []event `json:"events"`
}

type handler struct {
	core   *layer.Core
	probe  http.Handler
	recent recent
}

// Handler returns a handler for the status page of sup. Mount it at a path that ends in a slash, on a private port. It
// also serves the status as JSON and the readiness probe, as described in the package documentation.
//
// Handler starts one goroutine, which ends when sup has stopped.
func Handler(sup *cluster.Supervisor) http.Handler {
	h := &handler{core: layer.CoreOf(sup), probe: ReadinessHandler(sup)}
	go h.recent.follow(sup.Events(context.Background()))
	return h
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Cache-Control", "no-cache")
	w.Header().Set("Content-Security-Policy", "default-src 'self'; img-src data:; frame-ancestors 'none'")
	switch name := path.Base(r.URL.Path); {
	case !isClean(r.URL.Path): // a proxy that allows only /readyz may have let /readyz/../status.json pass
		http.NotFound(w, r)
	case r.URL.Path == "" || strings.HasSuffix(r.URL.Path, "/"): // empty behind http.StripPrefix
		http.ServeFileFS(w, r, files, "page.html")
	case name == "status.json":
		w.Header().Set("Content-Type", "application/json")
		current := report{h.core.Status(), time.Now(), h.recent.list()}
		_ = json.NewEncoder(w).Encode(current) // fails if the client has gone
	case name == "readyz":
		h.probe.ServeHTTP(w, r)
	default:
		http.ServeFileFS(w, r, files, name)
	}
}

// isClean reports whether a path has no empty, "." or ".." segment, and no directory that begins with readyz, which
// a proxy's rule for that prefix would let pass. Behind http.StripPrefix, the path may lack the first slash.
func isClean(urlPath string) bool {
	rooted := "/" + strings.TrimPrefix(urlPath, "/")
	clean := path.Clean(rooted)
	if clean != "/" && strings.HasSuffix(rooted, "/") {
		clean += "/"
	}
	return rooted == clean && !strings.Contains(path.Dir(rooted), "/readyz")
}
