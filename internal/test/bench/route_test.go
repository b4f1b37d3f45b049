//go:build linux

package bench

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httputil"
	"net/url"
	"testing"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/child"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/libcluster-go/cluster/web"
)

// BenchmarkRoute compares a route with a reverse proxy to the owner's HTTP port. Every request is forwarded.
func BenchmarkRoute(b *testing.B) {
	const clients = 48
	for _, system := range []string{"mesh", "ReverseProxy"} {
		b.Run("system="+system, func(b *testing.B) {
			addrs, err := child.FreeAddrs(4)
			must(b, err)
			entry := webConfig{Bind: addrs[0], HTTP: addrs[2], Hosts: addrs[:2], Role: "entry"}
			owner := webConfig{Bind: addrs[1], HTTP: addrs[3], Hosts: addrs[:2], Role: "owner"}
			if system != "mesh" {
				entry.ProxyTo, owner.ProxyTo = owner.HTTP, owner.HTTP
			}
			processes := []*child.Process{start(b, "web", entry), start(b, "web", owner)}
			for _, p := range processes {
				receive[string](b, p)
			}

			client := &http.Client{Transport: &http.Transport{MaxIdleConnsPerHost: clients}}
			defer client.CloseIdleConnections()
			post := func(data []byte) error {
				response, err := client.Post("http://"+entry.HTTP+"/rooms/a/", "text/plain", bytes.NewReader(data))
				if err != nil {
					return err
				}
				defer response.Body.Close()
				if n, err := io.Copy(io.Discard, response.Body); err != nil || n != int64(len(data)) {
					return fmt.Errorf("got %s with %d of %d bytes: %w", response.Status, n, len(data), err)
				}
				return nil
			}
			load{send: post, senders: clients, size: 1000, receivers: processes[1:]}.measure(b)
		})
	}
}

type webConfig struct {
	Bind, HTTP string
	Hosts      []string
	Role       string
	ProxyTo    string // the owner's HTTP address; empty to use a route
}

// serveWeb reports once both nodes are ready.
func serveWeb(ctx context.Context, c webConfig) error {
	sup, err := cluster.New([]cluster.Topology{{Name: "bench", Strategy: static.Strategy{Hosts: c.Hosts}}},
		cluster.WithMesh(mesh.Config{Secrets: []string{secret}, Bind: c.Bind}), cluster.WithRoles(c.Role))
	if err != nil {
		return err
	}
	go func() {
		if sup.WaitMembers(ctx, 2) == nil {
			child.Report("ready")
		}
	}()

	var requests counter
	server := &http.Server{Addr: c.HTTP, Handler: http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		body, _ := io.ReadAll(r.Body) // the client checks the echo
		requests.handle(body)
		w.Write(body)
	})}

	var options web.Options
	switch c.ProxyTo {
	case "":
		room := func(r *http.Request) string { return r.PathValue("id") }
		options.Routes = []web.Route{{Pattern: "/rooms/{id}/", Key: room, Role: "owner"}}
	case c.HTTP:
	default:
		server.Handler = &httputil.ReverseProxy{
			Transport: &http.Transport{DisableCompression: true, MaxIdleConnsPerHost: 256},
			Rewrite:   func(p *httputil.ProxyRequest) { p.SetURL(&url.URL{Scheme: "http", Host: c.ProxyTo}) },
		}
	}
	return web.Serve(ctx, sup, server, options)
}
