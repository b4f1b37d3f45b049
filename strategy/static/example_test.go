package static_test

import (
	"context"
	"fmt"
	"log"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/inside"
	"github.com/libcluster-go/cluster/internal/test/memory"
	"github.com/libcluster-go/cluster/strategy/static"
)

// Two nodes have the same list. The memory transport stands in for the default, an
// encrypted mesh.
func Example() {
	ctx, network := context.Background(), memory.New()
	self, _ := network.Join("10.0.0.1:4370")
	_, _ = network.Join("10.0.0.2:4370")
	supervisor, err := cluster.Start(ctx, []cluster.Topology{{
		Name:     "web",
		Strategy: static.Strategy{Hosts: []string{"10.0.0.1", "10.0.0.2"}},
	}}, inside.WithTransport(self))
	if err != nil {
		log.Fatal(err)
	}
	defer supervisor.Stop()
	if err := supervisor.WaitConverged(ctx); err != nil {
		fmt.Println(err)
	}
	fmt.Println(supervisor.Status().Links[0].Node)
	// Output: 10.0.0.2:4370
}
