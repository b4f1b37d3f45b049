package web

import (
	"crypto/tls"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net/http"
	"sync"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/transport"
)

const (
	// ownerTime is how long a node tries to send a request. It is longer than a silent owner stays a member.
	ownerTime = 15 * time.Second
	maxPause  = 250 * time.Millisecond // between two tries

	// maxHops limits how often a request is forwarded. The pauses on the way add up to 4 seconds.
	maxHops = 12
)

// A Route makes [Serve] run requests on the node that owns their key:
//
//	room := web.Route{Pattern: "/rooms/{id}/", Key: func(r *http.Request) string { return r.PathValue("id") }}
//	err := web.Serve(ctx, sup, server, web.Options{Routes: []web.Route{room}})
//
// Any other node forwards the request over the mesh, before the server's Handler sees it. So the whole
// handler, with its middleware, runs at most once, on a node that considers itself the owner. Every member
// that can own a key must serve the same routes. Owning isn't exclusive; see [cluster.Members.Owner].
//
// The handler sees the client's URL, Host, RemoteAddr and headers. Bodies stream in both directions, and
// WebSockets work; end them with [Moved]. A forwarded request differs in these ways:
//
//   - Its protocol is HTTP/1.1. If the client has used TLS, r.TLS is set, but has only the ServerName. So
//     routes can't be combined with client certificates.
//   - The server's ConnContext and ConnState aren't called on the owner.
//   - The server's ReadTimeout and WriteTimeout also apply on the node that forwards, where the handler
//     can't extend them.
//   - Its response loses hop-by-hop headers, such as Connection. If the response has a Content-Length, Flush
//     doesn't hurry its parts to the client.
//
// For HTTP/2 without TLS, set the server's Protocols. Don't use h2c.NewHandler from golang.org/x/net: it takes
// over the connection, so its requests bypass the routes.
//
// A node that can't reach the owner keeps trying for 15 seconds, and then answers 503: the handler hasn't run. If the
// owner fails after the request was sent, or is unlinked and silent for 2 seconds, the answer is 502: the handler may
// have run. The same goes for a handler that panics, and for an upload that exceeds the server's ReadTimeout. A
// malformed request gets 400. If only its body is broken, the handler may have run.
type Route struct {
	// Pattern selects requests, as in [http.ServeMux]. It sees the URL that the client has sent, before any
	// [http.StripPrefix]. A request that matches no pattern is handled where it arrives. That includes those
	// that a ServeMux would redirect, such as /rooms/1 for the pattern /rooms/{id}/.
	Pattern string

	// Key returns the request's key, or "" to handle the request where it arrives. It is called on each node
	// that the request passes, before any authentication. Its request has the path values of Pattern, but
	// no body, and must not be changed.
	Key func(*http.Request) string

	// Role limits the owners to the members with this role; see [cluster.WithRoles]. Empty means all members.
	Role string
}

// A key is what a route makes of a request. Without a name, any node handles the request.
type key struct{ name, role string }

func (k key) owner(members cluster.Members) (transport.Member, error) {
	if k.role != "" {
		members = members.WithRole(k.role)
	}
	return members.Owner(k.name)
}

// A router takes requests to their owners.
type router struct {
	sup      *cluster.Supervisor
	patterns http.ServeMux // its handlers write to a match
	errorLog *log.Logger

	mu    sync.Mutex
	pools map[string]*pool // by instance
}

func newRouter(sup *cluster.Supervisor, server *http.Server, routes []Route) (*router, error) {
	if c := server.TLSConfig; c != nil && c.ClientAuth != tls.NoClientCert {
		return nil, fmt.Errorf("web: the server's TLSConfig.ClientAuth is %s: %w", c.ClientAuth, errCertificates)
	}

	rt := &router{sup: sup, pools: map[string]*pool{}, errorLog: server.ErrorLog}
	for i, route := range routes {
		if err := rt.add(route); err != nil {
			return nil, fmt.Errorf("web: Options.Routes[%d]: %w", i, err)
		}
	}
	return rt, nil
}

var errCertificates = errors.New("routes don't carry client certificates to a key's owner; " +
	"check the certificates in a proxy in front of the nodes")

func (rt *router) add(route Route) (err error) {
	if route.Key == nil {
		return errors.New("the field Key is nil; want a function that returns a request's key")
	}

	defer func() {
		if problem := recover(); problem != nil { // ServeMux has no other way to reject a pattern
			err = fmt.Errorf("the field Pattern is %q; want a pattern of http.ServeMux: %v", route.Pattern, problem)
		}
	}()
	rt.patterns.HandleFunc(route.Pattern, func(w http.ResponseWriter, r *http.Request) {
		w.(*match).key = key{route.Key(r), route.Role}
	})
	return nil
}

// A match receives a request's key from a ServeMux, which sets path values only while it serves a request.
// It discards the mux's own answers, such as redirects.
type match struct{ key key }

func (*match) Header() http.Header         { return http.Header{} }
func (*match) Write(p []byte) (int, error) { return len(p), nil }
func (*match) WriteHeader(int)             {}

// keyOf returns the request's key, and leaves the request as it is.
func (rt *router) keyOf(r *http.Request) key {
	bodiless := *r
	bodiless.Body = http.NoBody
	var m match
	rt.patterns.ServeHTTP(&m, &bodiless)
	return m.key
}

// route reports whether this node owns the key. If not, it has answered the request.
//
// A node that gets a forwarded request by mistake passes it on, so no body is ever needed twice. It pauses
// first, and longer with each hop, because the nodes usually agree again within a round trip.
func (rt *router) route(w http.ResponseWriter, r *http.Request, k key, via []string) (owns bool) {
	if r.TLS != nil && len(r.TLS.PeerCertificates) > 0 { // GetConfigForClient has asked for them
		rt.fail(w, r, http.StatusServiceUnavailable, errCertificates)
		return false
	}

	deadline := time.Now().Add(ownerTime)
	pause := time.Millisecond << min(len(via), maxHops)
	for mayForward := len(via) == 0; ; mayForward = true {
		owner, err := k.owner(rt.sup.Members())
		switch {
		case err != nil && k.role != "":
			err = fmt.Errorf("the role %q: %w", k.role, err)
		case err != nil:
		case owner.Self:
			return true
		case len(via) >= maxHops:
			rt.fail(w, r, http.StatusServiceUnavailable, errDisagree)
			return false
		case !owner.Linked:
			err = fmt.Errorf("this node has no link with the owner %s; run `cluster doctor` to see why", owner.Node)
		case mayForward:
			if err = rt.forward(w, r, owner, via, deadline); err == nil {
				return false
			}
		}

		if !rt.sleep(r, min(pause, time.Until(deadline))) || !time.Now().Before(deadline) {
			rt.fail(w, r, http.StatusServiceUnavailable, err)
			return false
		}
		pause = min(2*pause, maxPause)
	}
}

var errDisagree = errors.New("the nodes disagree on the owner; check that they have the same routes and members")

// sleep reports false if the request or the supervisor has ended.
func (rt *router) sleep(r *http.Request, d time.Duration) bool {
	select {
	case <-time.After(d):
		return true
	case <-r.Context().Done():
	case <-rt.sup.Done():
	}
	return false
}

// fail answers a request in place of its owner. The cause names nodes, so it goes only to the log.
func (rt *router) fail(w http.ResponseWriter, r *http.Request, code int, cause error) {
	if r.Context().Err() == nil {
		hidden.Get(rt.sup).Log.Limited(slog.LevelWarn, "can't forward a request to its key's owner", http.StatusText(code),
			"status", code, "error", cause)
	}

	text := "the key's owner has failed, and may have handled the request"
	if code == http.StatusServiceUnavailable {
		text = "the key's owner can't be reached, and hasn't handled the request"
		w.Header().Set("Retry-After", "1")
	}
	http.Error(w, text, code)
}
