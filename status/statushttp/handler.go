package statushttp

import (
	"cmp"
	"context"
	"embed"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"path"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/diagnostics"
	"github.com/libcluster-go/cluster/internal/layer"
	"github.com/libcluster-go/cluster/transport"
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
	sup    *cluster.Supervisor
	core   *layer.Core
	recent recent
}

// Handler returns a handler that serves the status page of sup, the status as JSON, and /readyz. See the package
// documentation. Handler starts one goroutine, which ends when sup has stopped.
func Handler(sup *cluster.Supervisor) http.Handler {
	h := &handler{sup: sup, core: layer.CoreOf(sup)}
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
		h.ready(w, r)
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

var errNoWait = errors.New("ask again later")

// ready checks readiness once. It doesn't wait, because probes are repeated.
func (h *handler) ready(w http.ResponseWriter, r *http.Request) {
	if served, ok := r.Context().Value(layer.RequestKey{}).(layer.Request); ok && served.ProbeProblem() != "" {
		// Load balancers report only the status code, so log the problem too.
		fact, hint, _ := strings.Cut(served.ProbeProblem(), "; ")
		h.core.Lifecycle.Log.Limited(slog.LevelWarn, "another node may answer this node's probe", "", "error", fact, "hint", hint)
		http.Error(w, served.ProbeProblem(), http.StatusInternalServerError)
		return
	}

	query := r.URL.Query()
	n, err := strconv.Atoi(cmp.Or(query.Get("members"), "0"))
	if err != nil || n < 0 || query.Has("nodes") {
		http.Error(w, fmt.Sprintf("the query is %.100q; want none, or how many members must be ready, counting this node, "+
			"such as members=2", r.URL.RawQuery), http.StatusBadRequest)
		return
	}

	ctx, cancel := context.WithCancelCause(r.Context())
	cancel(errNoWait)
	if !canForward(h.sup.Members()) {
		err = h.sup.WaitReady(ctx)
	}
	if err == nil {
		err = h.sup.WaitMembers(ctx, n)
	}
	if err != nil {
		http.Error(w, strings.TrimSuffix(err.Error(), ": "+errNoWait.Error()), http.StatusServiceUnavailable)
		return
	}
	fmt.Fprintln(w, "ready")
}

// canForward reports whether this node lacks links, but keys have owners, and it is linked with all of them.
func canForward(members cluster.Members) bool {
	_, err := members.Owner("")
	outOfReach := func(m transport.Member) bool { return m.State == transport.Ready && !m.Linked }
	return members.Self().Reason == transport.HalfConnected && err == nil &&
		!slices.ContainsFunc(members.All(), outOfReach)
}
