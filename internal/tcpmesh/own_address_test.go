package tcpmesh

import (
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// A node advertises a host name, and is asked to connect to it. Each needless dial could delay it by a timeout.
func TestOwnAddressIsDialledOnlyWhileInDoubt(t *testing.T) {
	t.Parallel()
	const self, peer, closedPort, gateway = 0, 1, 2, 3 // hosts
	for name, tt := range map[string]struct {
		resolvesTo      int
		joined, hasPeer bool
		dials           int
	}{
		"a gateway that leads back may be a balancer": {resolvesTo: gateway, dials: balancerDials},
		"a failed dial isn't repeated":                {resolvesTo: closedPort, dials: 1},
		"the node listens there":                      {resolvesTo: self},
		"the node has joined":                         {resolvesTo: gateway, joined: true},
		"the node has a peer":                         {resolvesTo: gateway, hasPeer: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := newFakeNet()
				net.Boot(hostIP(closedPort))
				net.Balance(hostIP(gateway), hostIP(self))
				net.SetName("web-1", hostIP(tt.resolvesTo))
				m := net.listen(t, self, func(c *mesh.Config) {
					c.Advertise = "web-1"
					hidden.Ref(c).Resolver = net
				})
				m.mu.Lock()
				m.setJoining(!tt.joined)
				m.mu.Unlock()
				if tt.hasPeer {
					must(t, m.Connect(t.Context(), net.listen(t, peer, withoutTLS).Self()))
				}
				time.Sleep(time.Second) // so that the dial of the peer isn't counted

				began := time.Now()
				if err := m.Connect(t.Context(), m.Self()); !errors.Is(err, transport.ErrSelf) {
					t.Errorf("Connect returns %v, want ErrSelf", err)
				}
				if got := len(net.dialled(began)); got != tt.dials {
					t.Errorf("the node has dialled %d times, want %d", got, tt.dials)
				}
			})
		})
	}
}
