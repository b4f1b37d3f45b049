//go:build linux

package testnode

import (
	"context"
	"os"
	"path/filepath"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/strategy/fromurl"
	"github.com/libcluster-go/cluster/strategy/static"
)

func list(hosts []string) cluster.Topology {
	return cluster.Topology{Name: "e2e", Strategy: static.Strategy{Hosts: hosts}}
}

func (n *node) topologies() []cluster.Topology {
	all := []cluster.Topology{list(n.cfg.Hosts)}
	if n.cfg.URL != "" {
		all = testutil.MustGet(fromurl.Topologies(n.cfg.URL, n.parsers))
	}
	if n.cfg.Registry != "" {
		all[0].Strategy = cluster.Poll(time.Second, n.register)
	}
	if n.cfg.CountListed {
		all[0].Strategy = counted{all[0].Strategy, n}
	}
	return all
}

func (n *node) register(_ context.Context, self cluster.Node) (nodes []cluster.Node, err error) {
	if err := os.WriteFile(filepath.Join(n.cfg.Registry, string(self)), nil, 0o600); err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(n.cfg.Registry)
	for _, e := range entries {
		nodes = append(nodes, cluster.Node(e.Name()))
	}
	return nodes, err
}

// counted is a strategy that also reports how many nodes its latest result has.
type counted struct {
	cluster.Strategy

	node *node
}

func (c counted) Run(ctx context.Context, d cluster.Discovery) error {
	report := d.Report
	d.Report = func(a cluster.Answer) {
		report(a)
		if !a.Provisional {
			c.node.update(func(r *Report) { r.Listed = len(a.Nodes) })
		}
	}
	return c.Strategy.Run(ctx, d)
}
