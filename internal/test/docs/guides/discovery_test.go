// This is the code of docs/discovery.md and docs/settings.md, and the first snippets of README.md and docs/libcluster.md.

package guides_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"testing"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy"
	"github.com/libcluster-go/cluster/strategy/dns"
	"github.com/libcluster-go/cluster/strategy/fromurl"
	"github.com/libcluster-go/cluster/strategy/gossip"
	"github.com/libcluster-go/cluster/strategy/hostsfile"
	"github.com/libcluster-go/cluster/strategy/kubernetes"
	"github.com/libcluster-go/cluster/strategy/local"
	"github.com/libcluster-go/cluster/strategy/rancher"
	"github.com/libcluster-go/cluster/strategy/sqltable"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// onLoopback sets the environment of a node that other hosts can't reach.
func onLoopback(t *testing.T) {
	t.Helper()
	t.Setenv("LIBCLUSTER_SECRET", mesh.NewSecret())
	t.Setenv("LIBCLUSTER_BIND", "127.0.0.1:0")
}

func startAndStop(ctx context.Context, nodes cluster.Strategy) error {
	sup, err := cluster.Start([]cluster.Topology{{Name: "web", Strategy: nodes}})
	if err != nil {
		return err
	}
	defer sup.Stop()
	return sup.WaitReady(ctx)
}

func TestAnEmptyListMakesAClusterOfOne(t *testing.T) {
	onLoopback(t)
	testutil.Must(t, startAndStop(t.Context(), static.Strategy{}))
}

func TestSettingsInCodeKeepTheSecretOfTheEnvironment(t *testing.T) {
	onLoopback(t)
	topologies := []cluster.Topology{{Name: "web", Strategy: static.Strategy{}}}
	sup, err := cluster.Start(topologies,
		cluster.WithMesh(mesh.Config{DownAfter: 30 * time.Second}), // the secret still comes from LIBCLUSTER_SECRET
		cluster.WithConnectTimeout(10*time.Second),
	)
	testutil.Must(t, err)
	sup.Stop()
}

// inPod sets the environment that Kubernetes gives a pod.
func inPod(t *testing.T) {
	t.Helper()
	t.Setenv("KUBERNETES_SERVICE_HOST", "10.96.0.1")
	t.Setenv("KUBERNETES_SERVICE_PORT", "443")
	t.Setenv("POD_NAMESPACE", "prod")
}

func TestStrategiesAreValid(t *testing.T) {
	onLoopback(t)
	inPod(t)
	db := new(sql.DB) // Validate doesn't use it
	check := func(s strategy.Validator) {
		t.Helper()
		if err := s.Validate(); err != nil {
			t.Errorf("%T: %v", s, err)
		}
	}

	{
		nodes := static.Strategy{Hosts: []string{"10.0.0.1", "10.0.0.2:4371", "web.internal"}}
		check(nodes)
	}
	{
		nodes := hostsfile.Strategy{Path: "/etc/cluster/hosts"}
		check(nodes)
	}
	{
		nodes := kubernetes.Strategy{Service: "web-nodes"}
		check(nodes)
	}
	{
		nodes := kubernetes.Strategy{Source: kubernetes.Pods, Selector: "app=web", IncludeNotReady: true}
		check(nodes)
	}
	{
		nodes := dns.Kubernetes{Service: "web-nodes"}
		check(nodes)
	}
	{
		nodes := dns.Strategy{Queries: []string{"web.internal."}}
		check(nodes)
	}
	{
		nodes := gossip.Strategy{}
		check(nodes)
	}
	{
		nodes := sqltable.Strategy{DB: db, CreateTable: true}
		check(nodes)
	}
	{
		nodes := local.Strategy{}
		check(nodes)
	}
	{
		nodes := rancher.Strategy{}
		check(nodes)
	}
}

func TestStrategyFromURL(t *testing.T) {
	inPod(t)
	t.Setenv("LIBCLUSTER_TOPOLOGY", "local:// dns://web.internal.?network=ip4 kubernetes://prod/web-nodes")
	topologies, err := fromurl.Topologies(os.Getenv("LIBCLUSTER_TOPOLOGY"), map[string]fromurl.Parser{
		"local":      fromurl.Fields(local.Strategy{}),      // LIBCLUSTER_TOPOLOGY=local://
		"dns":        fromurl.Fields(dns.Strategy{}),        // LIBCLUSTER_TOPOLOGY=dns://web.internal.
		"kubernetes": fromurl.Fields(kubernetes.Strategy{}), // LIBCLUSTER_TOPOLOGY=kubernetes://prod/web-nodes
	})
	if len(topologies) != 3 {
		t.Errorf("got %v, %v; want 3 topologies", topologies, err)
	}
}

func TestFasterFailureDetection(t *testing.T) {
	faster := cluster.WithMesh(mesh.Config{DownAfter: 4 * time.Second, Heartbeat: 500 * time.Millisecond})
	onLoopback(t)
	sup, err := cluster.Start([]cluster.Topology{{Name: "web", Strategy: static.Strategy{}}}, faster, quiet())
	testutil.Must(t, err)
	sup.Stop()
}

// These functions are only compiled, because they would reach beyond this machine.
var (
	_ = func() error {
		nodes := dns.Strategy{Queries: []string{"web.internal."}}

		sup, err := cluster.Start([]cluster.Topology{{Name: "web", Strategy: nodes}})
		if err != nil {
			return err
		}
		defer sup.Stop()
		return nil
	}
	_ = func() (*cluster.Supervisor, error) {
		sup, err := cluster.Start([]cluster.Topology{
			{Name: "old", Strategy: static.Strategy{Hosts: []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}}},
			{Name: "new", Strategy: dns.Strategy{Queries: []string{"web.internal."}}},
		})
		return sup, err
	}
	_ = func() error {
		sup, err := cluster.Start([]cluster.Topology{{
			Name:     "web",
			Strategy: dns.Strategy{Queries: []string{"web.internal"}, Interval: 5 * time.Second},
		}})
		if err != nil {
			return err
		}
		defer sup.Stop()
		return nil
	}
	_ = func(ctx context.Context) error {
		// Every node runs the same code, with the same LIBCLUSTER_SECRET in its environment.
		sup, err := cluster.Start([]cluster.Topology{{
			Name:     "web",
			Strategy: static.Strategy{Hosts: []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}},
		}})
		if err != nil {
			return err
		}
		defer sup.Stop()

		for members := range sup.WatchMembers(ctx) {
			fmt.Println("cluster size:", members.Len())
		}
		return nil
	}
)
