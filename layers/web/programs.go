package web

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"regexp"
	"slices"

	"github.com/libcluster-go/cluster/internal/logs"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// Without a Role, any member with routes can own a key, even one that runs another program. A public service's clients
// must not reach an internal one's handlers that way. So a node asks each owner for its patterns while it dials it.
// Only the sender can decide, because a request whose body is on its way can't be taken back.

// patternsSubject is the subject of that request; see "Forwarded HTTP" in the mesh's SPEC.md.
const patternsSubject = "$http-patterns"

var errOtherProgram = logs.WithHint(errors.New("the owner runs another program, and has no route in common with this node"),
	"if two programs with routes share the cluster, set a Role on the routes of each")

// unrelated describes an owner that has no pattern in common with this node.
type unrelated struct {
	matcher

	isOtherProgram bool // its fingerprint differs too
}

func patternsOf(routes []Route) (patterns []string) {
	wildcardName := regexp.MustCompile(`\{[^.$}]+`)
	for _, route := range routes {
		n := 0
		rename := func(string) string { n++; return fmt.Sprint("{w", n) } // a wildcard's name makes no difference
		patterns = append(patterns, wildcardName.ReplaceAllStringFunc(route.Pattern, rename))
	}
	return patterns
}

func (ps *peers) answerPatterns(context.Context, mesh.Message) ([]byte, error) {
	return json.Marshal(ps.patterns)
}

// comparePatterns asks an owner for its patterns. It returns nil if this node has one of them, or if the owner runs an
// older version of the library, which doesn't say.
func (ps *peers) comparePatterns(ctx context.Context, owner transport.Member) (*unrelated, error) {
	var patterns []string
	reply, err := ps.sup.Mesh().Request(ctx, owner.Node, patternsSubject, nil)
	if err == nil {
		err = json.Unmarshal(reply, &patterns)
	}
	isShared := func(pattern string) bool { return slices.Contains(ps.patterns, pattern) }
	switch {
	case errors.Is(err, mesh.ErrNoHandler), slices.ContainsFunc(patterns, isShared):
		return nil, nil
	case err != nil:
		return nil, fmt.Errorf("asking for its routes: %w", err)
	}

	u := &unrelated{isOtherProgram: ps.core.Mesh.IsOtherService(owner.Instance)}
	for _, p := range patterns {
		_ = u.add(Route{Pattern: p, Key: func(*http.Request) string { return "" }}) // an invalid pattern matches nothing
	}
	return u, nil
}

// checkOwner returns conn if its owner may get a request. Otherwise it releases conn, and fails if the owner runs another
// program, or returns nil to have the request served here.
//
// An unrelated owner with this node's fingerprint is probably a release that has changed every pattern, so the request
// must not fail. But it may also be the same binary in another mode, so it gets only what its own routes match.
func (rt *router) checkOwner(conn *ownerConn, r *http.Request, k key) (*ownerConn, error) {
	u := conn.cache.unrelated
	if u == nil || k.role != "" {
		return conn, nil
	}
	if !u.isOtherProgram && u.matchPath(r, r.URL.EscapedPath()).counts != nil { // not the cleaned path, which ".." could aim anywhere
		return conn, nil
	}

	conn.release(true)
	if u.isOtherProgram {
		return nil, errOtherProgram
	}
	rt.core.Lifecycle.Log.Limited(slog.LevelWarn, "serving a request here because its owner has no such route", "",
		"hint", "unless a deploy is changing the routes, set a Role on the routes of each program")
	return nil, nil
}
