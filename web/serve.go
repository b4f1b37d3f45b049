package web

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"time"

	"github.com/libcluster-go/cluster"
)

// stopTime limits Drain, and then the last HTTP requests. It is longer than a silent peer can delay Drain.
const stopTime = 20 * time.Second

// Serve runs an HTTP server next to a supervisor, and starts the supervisor if necessary. When ctx is done,
// it stops both in the order that fails no request, so don't give ctx to [cluster.Start]:
//
//  1. The node drains. Its keys and singletons move to other members, and /readyz fails.
//  2. The server keeps serving until delay has passed, and asks its clients to close their connections.
//  3. The last HTTP requests finish. They can still use the cluster.
//  4. The node leaves the cluster.
//
// Choose a delay longer than your load balancer needs to notice that /readyz fails or that the pod is
// terminating. Five seconds usually suit Kubernetes; zero suits a node without a balancer. Steps 1 and 3
// may take up to 20 seconds each. In step 4, requests from other members get 5 more seconds to finish. If
// your responders take longer, add their time to the delay.
//
// The server listens at its Addr, and uses TLS if it has a TLSConfig. Serve wraps its Handler, but adds no
// routes, so mount [Handler] yourself.
//
// Serve also ends if the server fails or is closed, or if the supervisor is stopped. When it returns, both have
// stopped. The result is nil if nothing has failed.
func Serve(ctx context.Context, sup *cluster.Supervisor, server *http.Server, delay time.Duration) error {
	err := serve(ctx, sup, server, delay)
	sup.Stop()
	return errors.Join(err, sup.Wait())
}

func serve(ctx context.Context, sup *cluster.Supervisor, server *http.Server, delay time.Duration) error {
	listen, run := cmp.Or(server.Addr, ":http"), server.Serve
	if server.TLSConfig != nil {
		listen, run = cmp.Or(server.Addr, ":https"), func(l net.Listener) error { return server.ServeTLS(l, "", "") }
	}

	// A node that can't serve must not get keys, so it listens before it joins.
	outlive := context.WithoutCancel(ctx)
	listener, err := new(net.ListenConfig).Listen(outlive, "tcp", listen)
	if err != nil {
		return fmt.Errorf("web: %w", err)
	}
	defer func() { _ = listener.Close() }() // usually the server has closed it
	if err := sup.Start(outlive); err != nil {
		return err
	}

	ending, end := context.WithCancel(ctx)
	defer end()
	server.Handler = closeWhenDone(ending, server.Handler)
	served := make(chan error, 1)
	go func() {
		defer end()
		served <- run(listener)
	}()

	// Unlike the context, this sequence also ends when the supervisor stops.
	for range sup.WatchMembers(ending) {
	}
	if ctx.Err() == nil {
		delay = 0 // one of the two has already stopped
	}

	err = shutDown(outlive, sup, server, delay)
	if failure := <-served; !errors.Is(failure, http.ErrServerClosed) {
		err = errors.Join(fmt.Errorf("web: %w", failure), err)
	}
	return err
}

// closeWhenDone ends each connection after its next response, once ctx is done. A balancer of connections, such as
// a Kubernetes service, moves only new ones. Server.SetKeepAlivesEnabled won't do: it closes idle connections
// immediately, which fails the requests that are on their way.
func closeWhenDone(ctx context.Context, next http.Handler) http.Handler {
	if next == nil {
		next = http.DefaultServeMux
	}
	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if ctx.Err() != nil && r.Header.Get("Upgrade") == "" {
			w.Header().Set("Connection", "close")
		}
		next.ServeHTTP(w, r)
	})
}

// shutDown does steps 1 to 3.
func shutDown(ctx context.Context, sup *cluster.Supervisor, server *http.Server, delay time.Duration) error {
	noticed := time.After(delay) // /readyz fails as soon as Drain begins
	draining, cancel := context.WithTimeout(ctx, stopTime)
	defer cancel()
	drainErr := sup.Drain(draining)
	if errors.Is(drainErr, cluster.ErrStopped) || errors.Is(drainErr, errors.ErrUnsupported) {
		drainErr = nil // there is nobody to tell
	}
	<-noticed

	finishing, cancel := context.WithTimeout(ctx, stopTime)
	defer cancel()
	if err := server.Shutdown(finishing); err != nil {
		return errors.Join(drainErr, fmt.Errorf("web: waiting for the last requests: %w", err), server.Close())
	}
	return drainErr
}
