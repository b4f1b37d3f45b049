//go:build linux

// Package releases_test deploys releases with a mistake in their discovery, as real processes with default settings.
package releases_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/testkit/child"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/status/statushttp"
	"github.com/libcluster-go/cluster/strategy/dns"
	"github.com/libcluster-go/cluster/strategy/fromurl"
	"github.com/libcluster-go/cluster/strategy/kubernetes"
	miekg "github.com/miekg/dns"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/program"
)

func TestMain(m *testing.M) {
	program.Main(func(ctx context.Context, c config) error {
		if c.Platform != nil {
			return c.Platform.serve(ctx)
		}
		return runNode(ctx, c.Topology)
	})
	testutil.ClearEnv()
	os.Exit(m.Run())
}

// A config describes a process, which is either a node or the platform.
type config struct {
	Topology string
	Platform *platform
}

// runNode runs a node, with its readiness probe on port 8080.
func runNode(ctx context.Context, url string) error {
	topologies, err := fromurl.Topologies(url, map[string]fromurl.Parser{
		"dns": fromurl.Fields(dns.Strategy{}), "kubernetes": fromurl.Fields(kubernetes.Strategy{}),
	})
	if err != nil {
		return err
	}
	sup, err := cluster.Start(topologies)
	if err != nil {
		return err
	}
	defer sup.Stop()
	return serveHTTP(ctx, ":8080", statushttp.ReadinessHandler(sup))
}

// serveHTTP reports true once it listens, and serves until ctx is canceled.
func serveHTTP(ctx context.Context, addr string, handler http.Handler) error {
	listener, err := new(net.ListenConfig).Listen(ctx, "tcp", addr)
	if err != nil {
		return err
	}
	server := &http.Server{Handler: handler, ReadHeaderTimeout: time.Minute}
	go func() { _ = server.Serve(listener) }()
	child.Report(true)
	<-ctx.Done()
	return server.Close()
}

// A platform is a host's own DNS server and Kubernetes API. Both know the service web, and the API also knows db.
type platform struct {
	WebFile string // has the addresses of web, and is read for each request
	DB      string // the address of db
	Denies  bool   // the API forbids all requests
}

func (p *platform) addresses(service string) []string {
	web := strings.Fields(string(testutil.MustGet(os.ReadFile(p.WebFile))))
	return map[string][]string{"web": web, "db": {p.DB}}[service]
}

func (p *platform) serve(ctx context.Context) error {
	conn, err := new(net.ListenConfig).ListenPacket(ctx, "udp", "127.0.0.1:53")
	if err != nil {
		return err
	}
	defer conn.Close()
	go func() { _ = miekg.ActivateAndServe(nil, conn, p) }()
	return serveHTTP(ctx, "127.0.0.1:8001", p)
}

func (p *platform) ServeDNS(w miekg.ResponseWriter, query *miekg.Msg) {
	reply, q := new(miekg.Msg).SetReply(query), query.Question[0]
	reply.RecursionAvailable = true
	switch {
	case q.Name != "web.test.":
		reply.Rcode = miekg.RcodeNameError
	case q.Qtype == miekg.TypeA:
		for _, addr := range p.addresses("web") {
			reply.Answer = append(reply.Answer, testutil.MustGet(miekg.NewRR(q.Name+" 0 A "+addr)))
		}
	}
	_ = w.WriteMsg(reply)
}

func (p *platform) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	if p.Denies {
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprint(w, `{"kind":"Status","apiVersion":"v1","status":"Failure","reason":"Forbidden","code":403,`+
			`"message":"endpointslices.discovery.k8s.io is forbidden"}`)
		return
	}

	_, service, _ := strings.Cut(r.URL.Query().Get("labelSelector"), "service-name=")
	if !r.URL.Query().Has("watch") {
		fmt.Fprintf(w, `{"kind":"EndpointSliceList","apiVersion":"discovery.k8s.io/v1",`+
			`"metadata":{"resourceVersion":"1"},"items":[%s]}`, p.slice(service))
		return
	}
	for sent := ""; r.Context().Err() == nil; time.Sleep(200 * time.Millisecond) {
		if now := p.slice(service); now != sent {
			fmt.Fprintf(w, `{"type":"MODIFIED","object":%s}`+"\n", now)
			sent = now
		}
		_ = http.NewResponseController(w).Flush() // if it fails, the client has gone
	}
}

// slice returns the EndpointSlice of a service, or "" if there's no such service.
func (p *platform) slice(service string) string {
	var endpoints []string
	for _, addr := range p.addresses(service) {
		endpoints = append(endpoints, fmt.Sprintf(`{"addresses":[%q],"conditions":{"ready":true}}`, addr))
	}
	if len(endpoints) == 0 {
		return ""
	}
	return fmt.Sprintf(`{"kind":"EndpointSlice","apiVersion":"discovery.k8s.io/v1","addressType":"IPv4",`+
		`"metadata":{"name":%q,"resourceVersion":"%d"},"endpoints":[%s]}`, service, len(endpoints), strings.Join(endpoints, ","))
}
