package hostsfile_test

import (
	"context"
	"fmt"
	"log"
	"os"
	"path/filepath"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/inside"
	"github.com/libcluster-go/cluster/internal/test/memory"
	"github.com/libcluster-go/cluster/strategy/hostsfile"
)

// The memory transport stands in for the default, an encrypted mesh.
func Example() {
	dir, _ := os.MkdirTemp("", "")
	defer os.RemoveAll(dir)
	path := filepath.Join(dir, "hosts")
	_ = os.WriteFile(path, []byte("10.0.0.1 # this node\n10.0.0.2\n"), 0o600)
	ctx, network := context.Background(), memory.New()
	self, _ := network.Join("10.0.0.1:4370")
	_, _ = network.Join("10.0.0.2:4370")
	supervisor, err := cluster.Start(ctx, []cluster.Topology{{
		Name:     "web",
		Strategy: hostsfile.Strategy{Path: path},
	}}, inside.WithTransport(self))
	if err != nil {
		log.Panic(err)
	}
	defer supervisor.Stop()
	if err := supervisor.WaitConverged(ctx); err != nil {
		fmt.Println(err)
	}
	fmt.Println(supervisor.Status().Links[0].Node)
	// Output: 10.0.0.2:4370
}
