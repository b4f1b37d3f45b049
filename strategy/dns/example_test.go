package dns_test

import (
	"context"
	"fmt"
	"log"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/inside"
	"github.com/libcluster-go/cluster/internal/test/memory"
	"github.com/libcluster-go/cluster/strategy/dns"
)

// Here, a function replaces the DNS servers, and an in-memory network replaces the mesh.
// Without Resolver and WithTransport, this is a real program.
func Example() {
	strategy := dns.Strategy{
		Queries:  []string{"web.internal."},
		Port:     4370,
		Resolver: func(context.Context, string) ([]string, error) { return []string{"10.0.0.1", "10.0.0.2"}, nil },
	}
	network := memory.New()
	self, err := network.Join("10.0.0.1:4370")
	if err != nil {
		log.Fatal(err)
	}
	if _, err := network.Join("10.0.0.2:4370"); err != nil {
		log.Fatal(err)
	}
	ctx := context.Background()
	supervisor, err := cluster.Start(ctx, []cluster.Topology{{Name: "web", Strategy: strategy}}, inside.WithTransport(self))
	if err != nil {
		log.Fatal(err)
	}
	fmt.Println(supervisor.WaitConverged(ctx), supervisor.Status().Links[0].Node)
	supervisor.Stop()
	// Output: <nil> 10.0.0.2:4370
}

// The pods of a StatefulSet are found by their stable names.
func ExampleKubernetes() {
	strategy := dns.Kubernetes{Service: "web-nodes", Namespace: "prod", SRV: true, PortName: "cluster"}
	fmt.Println(strategy.Validate())
	// Output: <nil>
}
