package local_test

import (
	"context"
	"fmt"
	"log"
	"os"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/inside"
	"github.com/libcluster-go/cluster/internal/test/memory"
	"github.com/libcluster-go/cluster/strategy/local"
)

// Two nodes, which would normally be two processes, find each other. The memory
// transport stands in for the default, an encrypted mesh.
func Example() {
	ctx, network := context.Background(), memory.New()
	dir, _ := os.MkdirTemp("", "")
	defer os.RemoveAll(dir)
	for _, n := range []cluster.Node{"127.0.0.1:4370", "127.0.0.1:4371"} {
		self, _ := network.Join(n)
		topologies := []cluster.Topology{{Name: "web", Strategy: local.Strategy{Dir: dir}}}
		supervisor, err := cluster.Start(ctx, topologies, inside.WithTransport(self))
		if err != nil {
			log.Panic(err)
		}
		defer supervisor.Stop()
		if n == "127.0.0.1:4371" {
			fmt.Println(supervisor.WaitMembers(ctx, 2), supervisor.Status().Links[0].Node)
		}
	}
	// Output: <nil> 127.0.0.1:4370
}
