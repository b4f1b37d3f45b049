//go:build linux

package networks_test

import (
	"fmt"
	"net"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/child"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/hosts"
)

// A registry starts a discovery source that lists both hosts. It returns the configuration of the nodes that use it,
// and a function that delists the second host.
type registry func(t *testing.T, all []*hosts.Host) (cfg config, delist func())

func registries() map[string]registry {
	return map[string]registry{
		"dns": func(t *testing.T, all []*hosts.Host) (config, func()) {
			t.Helper()
			list := startDNS(t, all[0], "10.77.0.1 10.77.0.2")
			return askFirstHost(), func() { list("10.77.0.1") }
		},
		"Poll": func(t *testing.T, _ []*hosts.Host) (config, func()) {
			t.Helper()
			dir := t.TempDir()
			return config{Registry: dir}, func() { testutil.Must(t, os.Remove(filepath.Join(dir, "10.77.0.2:4370"))) }
		},
		"kubernetes": func(t *testing.T, all []*hosts.Host) (config, func()) {
			t.Helper()
			file := tempFile(t, "10.77.0.1 10.77.0.2")
			startAll(t, all, config{API: file}) // each host has its own, like kubectl proxy
			cfg := config{URL: "kubernetes://prod/billing?apiserver=http://" + apiAddr}
			return cfg, func() { testutil.ReplaceFile(t, file, "10.77.0.1") }
		},
	}
}

// A node of the service billing ends, and a node of the service search gets its address. Both have the same secret.
func TestServicesDoNotMergeAtAReusedAddress(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		end             func(*node)
		billing, search string // the cluster names
	}{
		"after a stop, with the same name":       {(*node).Stop, "prod", "prod"},
		"after a crash, named like the manifest": {(*node).Kill, "prod.billing", "prod.search"},
	} {
		for source, startRegistry := range registries() {
			t.Run(name+"/"+source, func(t *testing.T) {
				t.Parallel()
				all := hosts.New(t, 2).Hosts
				cfg, delist := startRegistry(t, all)
				cfg.Grace = patience
				billing := startAll(t, all, cfg, "LIBCLUSTER_NAME="+tt.billing)
				awaitMesh(billing, "")
				billing[0].Await(soon(), "two listed nodes", func(r report) bool { return r.Listed == 2 })

				tt.end(billing[1])
				delist()
				billing[0].Await(soon(), "one listed node", func(r report) bool { return r.Listed == 1 })

				search := start(t, all[1], config{}, "LIBCLUSTER_NAME="+tt.search)
				time.Sleep(5 * time.Second) // an unreachable node is dialed at least every 2 seconds
				if r := search.NextReport(); r.Ups > 0 {
					t.Errorf("the two services merged: %+v", r)
				}
			})
		}
	}
}

const apiAddr = "127.0.0.1:8001"

// serveAPI imitates the Kubernetes API for one EndpointSlice, until the test kills the process.
func serveAPI(file string) error {
	slice := func() string {
		var endpoints []string
		for addr := range strings.FieldsSeq(string(testutil.MustGet(os.ReadFile(file)))) {
			endpoints = append(endpoints, fmt.Sprintf(`{"addresses":[%q],"conditions":{"ready":true}}`, addr))
		}
		return fmt.Sprintf(`{"kind":"EndpointSlice","apiVersion":"discovery.k8s.io/v1","addressType":"IPv4",`+
			`"metadata":{"name":"billing-1","resourceVersion":"%d"},"endpoints":[%s]}`,
			10-len(endpoints), strings.Join(endpoints, ","))
	}
	handler := func(w http.ResponseWriter, r *http.Request) {
		w.Header().Set("Content-Type", "application/json")
		if !r.URL.Query().Has("watch") {
			fmt.Fprintf(w, `{"kind":"EndpointSliceList","apiVersion":"discovery.k8s.io/v1",`+
				`"metadata":{"resourceVersion":"1"},"items":[%s]}`, slice())
			return
		}
		for sent := ""; r.Context().Err() == nil; time.Sleep(50 * time.Millisecond) {
			if now := slice(); now != sent {
				fmt.Fprintf(w, `{"type":"MODIFIED","object":%s}`+"\n", now)
				_ = http.NewResponseController(w).Flush() // the client watches again
				sent = now
			}
		}
	}

	listener, err := net.Listen("tcp", apiAddr)
	if err != nil {
		return err
	}
	child.Report(report{Self: "api:8001"})
	return (&http.Server{Handler: http.HandlerFunc(handler), ReadHeaderTimeout: patience}).Serve(listener)
}
