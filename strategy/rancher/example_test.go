package rancher_test

import (
	"context"
	"fmt"
	"net/http"
	"net/http/httptest"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/inside"
	"github.com/libcluster-go/cluster/internal/test/memory"
	"github.com/libcluster-go/cluster/strategy/rancher"
)

// In Rancher, the zero Strategy is enough. The example has a metadata service of its
// own, and the memory transport stands in for the default, an encrypted mesh.
func Example() {
	metadata := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		fmt.Fprint(w, `{"containers": [{"primary_ip": "10.42.1.5"}, {"primary_ip": "10.42.1.6"}]}`)
	}))
	defer metadata.Close()
	ctx, network := context.Background(), memory.New()
	self, _ := network.Join("10.42.1.5:4370")
	_, _ = network.Join("10.42.1.6:4370")
	supervisor, err := cluster.Start(ctx, []cluster.Topology{{
		Name:     "web",
		Strategy: rancher.Strategy{BaseURL: metadata.URL + "/latest"},
	}}, inside.WithTransport(self))
	if err != nil {
		fmt.Println(err)
		return
	}
	defer supervisor.Stop()
	if err := supervisor.WaitConverged(ctx); err != nil {
		fmt.Println(err)
	}
	fmt.Println(supervisor.Status().Links[0].Node)
	// Output: 10.42.1.6:4370
}
