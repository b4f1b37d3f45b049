package main

import (
	"cmp"
	"context"
	"io"
	"log"
	"time"

	"github.com/hashicorp/go-discover"
	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport"
)

// cloud returns a strategy that asks go-discover every 30 seconds.
func cloud(where string) cluster.Strategy {
	return cluster.Poll(30*time.Second, func(context.Context, cluster.Node) (nodes []cluster.Node, err error) {
		hosts, err := new(discover.Discover).Addrs(where, log.New(io.Discard, "", 0))
		for _, host := range hosts {
			n, _ := transport.ParseNodeWithPort(host, 4370)      // most clouds list no ports
			nodes = append(nodes, cmp.Or(n, cluster.Node(host))) // the supervisor reports a bad one
		}
		return nodes, err
	})
}
