package main

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"
	"github.com/libcluster-go/cluster/transport"
)

// checkLinks joins the cluster through one node, and checks that this leads to all listed
// instances, and that they are linked with each other.
func checkLinks(ctx context.Context, s source, seed cluster.Node, listed map[string]cluster.Node) check {
	links, err := join(ctx, seed, len(listed))
	missing := maps.Clone(listed)
	var others []cluster.Node
	for _, l := range links {
		delete(missing, l.Instance)
		if listed[l.Instance] == "" {
			others = append(others, l.Node)
		}
	}
	c := check{Check: "links", Found: "all nodes are linked with each other"}
	switch {
	case len(links) > 0 && len(missing) > 0:
		err = fmt.Errorf("%s and its peers aren't linked with %s", seed, list(slices.Sorted(maps.Values(missing))))
		return problem("links", err, "check that these nodes use this source, and run cluster doctor on their hosts")
	case err != nil:
		return problem("links", err, "run cluster doctor on the hosts of these nodes")
	case len(others) > 0:
		c.Found += ", also with " + list(others) + ", which the source doesn't list"
		c.Note = "if that is another cluster, one of the two lists a node of the other by mistake; give each cluster its own CLUSTER_NAME"
	case len(links) == 1:
		c.Found, c.Note = "the node is alone", "if another one is running, "+fixUnlisted(s)
	}
	return c
}

// join links with seed and its peers, waits until at least n nodes agree, and leaves. It
// returns the links that it had, also with an error.
func join(ctx context.Context, seed cluster.Node, n int) ([]transport.Link, error) {
	m, err := listen()
	if err != nil {
		return nil, err
	}
	defer m.Close()
	sup, err := cluster.Start(ctx, []cluster.Topology{{Name: "doctor", Strategy: static.Strategy{Hosts: []string{string(seed)}}}},
		cluster.WithTransport(m), cluster.WithLogger(slog.New(slog.DiscardHandler)))
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeoutCause(ctx, convergeFor, fmt.Errorf("waited for %s", convergeFor))
	defer cancel()
	err = cmp.Or(sup.WaitNodes(ctx, n), sup.WaitConverged(ctx))
	links := m.Links()
	sup.Stop()
	return links, cmp.Or(err, sup.Wait())
}

func list(nodes []cluster.Node) string {
	names := make([]string, len(nodes))
	for i, n := range nodes {
		names[i] = string(n)
	}
	return strings.Join(names, ", ")
}
