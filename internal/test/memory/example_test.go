package memory_test

import (
	"context"
	"fmt"

	"github.com/libcluster-go/cluster/internal/test/memory"
)

// A test can cut and heal the network.
func Example() {
	ctx := context.Background()
	network := memory.New()
	a, _ := network.Join("a:1")
	_, _ = network.Join("b:1")

	fmt.Println(a.Connect(ctx, "b:1"))
	fmt.Println(a.Links()[0].Node)

	network.Cut("a:1", "b:1")
	fmt.Println(len(a.Links()), a.Connect(ctx, "b:1"))

	network.Heal()
	fmt.Println(a.Connect(ctx, "b:1"))
	// Output:
	// <nil>
	// b:1
	// 0 memory: unreachable: b:1
	// <nil>
}
