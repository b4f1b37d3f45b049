// Command discover finds nodes in a cloud, for example with "provider=aws tag_key=app tag_value=web".
package main

import (
	"context"
	"io"
	"log"
	"os"
	"strings"
	"time"

	"github.com/hashicorp/go-discover"
	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport"
)

func main() {
	log.Fatal(cluster.Run(context.Background(), []cluster.Topology{{Name: "web", Strategy: cloud(strings.Join(os.Args[1:], " "))}}))
}

func cloud(where string) cluster.Strategy {
	return cluster.Poll(30*time.Second, func(context.Context, cluster.Node) ([]cluster.Node, error) {
		hosts, err := new(discover.Discover).Addrs(where, log.New(io.Discard, "", 0))
		nodes := make([]cluster.Node, len(hosts))
		for i := 0; i < len(hosts) && err == nil; i++ {
			nodes[i], err = transport.ParseNodeWithPort(hosts[i], 4370) // most clouds list no ports
		}
		return nodes, err
	})
}
