//go:build linux

package networks_test

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"
	"strings"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/child"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
)

const apiAddr = "127.0.0.1:8001"

// An api is a host's own Kubernetes API, as with kubectl proxy. It knows the services web and db.
type api struct {
	WebFile string // has the addresses of web, and is read for each request
	DB      string // the address of db
	Denies  bool   // all requests are forbidden
}

// serveAPI runs until the test kills the process.
func serveAPI(_ context.Context, a api) error {
	listener, err := net.Listen("tcp", apiAddr)
	if err != nil {
		return err
	}
	child.Report(true)
	return (&http.Server{Handler: a, ReadHeaderTimeout: patience}).Serve(listener)
}

func (a api) addresses(service string) []string {
	web := strings.Fields(string(testutil.MustGet(os.ReadFile(a.WebFile))))
	return map[string][]string{"web": web, "db": {a.DB}}[service]
}

func (a api) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	w.Header().Set("Content-Type", "application/json")
	if a.Denies {
		w.WriteHeader(http.StatusForbidden)
		fmt.Fprint(w, `{"kind":"Status","apiVersion":"v1","status":"Failure","reason":"Forbidden","code":403,`+
			`"message":"endpointslices.discovery.k8s.io is forbidden"}`)
		return
	}

	_, service, _ := strings.Cut(r.URL.Query().Get("labelSelector"), "service-name=")
	if !r.URL.Query().Has("watch") {
		fmt.Fprintf(w, `{"kind":"EndpointSliceList","apiVersion":"discovery.k8s.io/v1",`+
			`"metadata":{"resourceVersion":"1"},"items":[%s]}`, a.slice(service))
		return
	}
	for sent := ""; r.Context().Err() == nil; time.Sleep(200 * time.Millisecond) {
		if now := a.slice(service); now != sent {
			fmt.Fprintf(w, `{"type":"MODIFIED","object":%s}`+"\n", now)
			sent = now
		}
		_ = http.NewResponseController(w).Flush() // if it fails, the client has gone
	}
}

// slice returns the EndpointSlice of a service, or "" if there's no such service.
func (a api) slice(service string) string {
	var endpoints []string
	for _, addr := range a.addresses(service) {
		endpoints = append(endpoints, fmt.Sprintf(`{"addresses":[%q],"conditions":{"ready":true}}`, addr))
	}
	if len(endpoints) == 0 {
		return ""
	}
	return fmt.Sprintf(`{"kind":"EndpointSlice","apiVersion":"discovery.k8s.io/v1","addressType":"IPv4",`+
		`"metadata":{"name":%q,"resourceVersion":"%d"},"endpoints":[%s]}`, service, len(endpoints), strings.Join(endpoints, ","))
}
