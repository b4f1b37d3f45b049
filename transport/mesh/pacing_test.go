package mesh_test

import (
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testnet"
	"github.com/libcluster-go/cluster/transport/mesh"
	"github.com/libcluster-go/cluster/transport/mesh/internal/socket"
)

// The name has more addresses than may be dialled at once, but each time all except one are linked already.
func TestOneNewAddressOfALargeNameIsDialledAtOnce(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := testnet.NewNetwork(t)
		m := network.Boot("10.0.0.1").Listen(mesh.Config{})
		var ips []string
		for i := range socket.MaxUnpaced + 6 {
			ips = append(ips, fmt.Sprint("10.0.1.", i+1))
			network.Boot(ips[i]).Listen(mesh.Config{})
			network.SetName("web", ips...)

			began := time.Now()
			if err := m.Connect(t.Context(), "web:4370"); err != nil || time.Since(began) > 0 {
				t.Fatalf("with %d addresses, Connect took %s: %v", len(ips), time.Since(began), err)
			}
		}
	})
}
