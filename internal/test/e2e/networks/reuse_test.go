//go:build linux

package networks_test

import (
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"

	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/testkit/testnode"
)

// A registry starts a discovery source that lists both hosts. It returns the configuration of the nodes that use it,
// and a function that delists the second host.
type registry func(t *testing.T, all []*hosts.Host) (cfg testnode.Config, delist func())

func registries() map[string]registry {
	return map[string]registry{
		"dns": func(t *testing.T, all []*hosts.Host) (testnode.Config, func()) {
			t.Helper()
			list := startDNS(t, all[0], "10.77.0.1 10.77.0.2")
			return askFirstHost(), func() { list("10.77.0.1") }
		},
		"Poll": func(t *testing.T, _ []*hosts.Host) (testnode.Config, func()) {
			t.Helper()
			dir := t.TempDir()
			return testnode.Config{Registry: dir}, func() { testutil.Must(t, os.Remove(filepath.Join(dir, "10.77.0.2:4370"))) }
		},
		"kubernetes": func(t *testing.T, all []*hosts.Host) (testnode.Config, func()) {
			t.Helper()
			file := tempFile(t, "10.77.0.1 10.77.0.2")
			for _, h := range all {
				startServer(t, h, api{WebFile: file})
			}
			cfg := testnode.Config{URL: "kubernetes://prod/web?apiserver=http://" + apiAddr}
			return cfg, func() { testutil.ReplaceFile(t, file, "10.77.0.1") }
		},
	}
}

// A node of the service billing ends, and a node of the service search gets its address. Both have the same secret.
func TestServicesDoNotMergeAtAReusedAddress(t *testing.T) {
	t.Parallel()
	for name, tt := range map[string]struct {
		end             func(*testnode.Node)
		billing, search string // the cluster names
	}{
		"after a stop, with the same name":       {(*testnode.Node).Stop, "prod", "prod"},
		"after a crash, named like the manifest": {(*testnode.Node).Kill, "prod.billing", "prod.search"},
	} {
		for source, startRegistry := range registries() {
			t.Run(name+"/"+source, func(t *testing.T) {
				t.Parallel()
				all := hosts.New(t, 2).Hosts
				cfg, delist := startRegistry(t, all)
				cfg.Grace, cfg.CountListed = patience, true
				billing := startAll(t, all, cfg, "LIBCLUSTER_NAME="+tt.billing)
				awaitMesh(billing, "")
				billing[0].Await(soon(), "two listed nodes", func(r testnode.Report) bool { return r.Listed == 2 })

				tt.end(billing[1])
				delist()
				billing[0].Await(soon(), "one listed node", func(r testnode.Report) bool { return r.Listed == 1 })

				search := start(t, all[1], testnode.Config{}, "LIBCLUSTER_NAME="+tt.search)
				time.Sleep(5 * time.Second) // an unreachable node is dialed at least every 2 seconds
				if r := search.NextReport(); r.Ups > 0 {
					t.Errorf("the two services merged: %+v", r)
				}
			})
		}
	}
}
