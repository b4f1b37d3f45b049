package mesh

import (
	"errors"
	"testing"
	"testing/synctest"

	"github.com/libcluster-go/cluster/transport"
)

func TestConnectByAnyNameLiftsTheBan(t *testing.T) {
	for _, advertise := range []string{"web-1", "192.168.0.1"} {
		synctest.Test(t, func(t *testing.T) {
			net := newFakeNet()
			a, b := net.listen(t, 0, nil), net.listen(t, 1, func(c *Config) { c.Advertise = advertise })

			for range 2 { // before they were ever linked, and after
				must(t, a.Disconnect(t.Context(), b.Self()))
				synctest.Wait()
				if err := b.Connect(t.Context(), a.Self()); !errors.Is(err, transport.ErrUnwanted) {
					t.Errorf("Connect from the banned node returned %v; want ErrUnwanted", err)
				}
				must(t, a.Connect(t.Context(), nodeAt(1)))
			}
		})
	}
}

func TestEarlierConnectDoesNotLiftABan(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newFakeNet()
		a, b := net.listen(t, 0, nil), net.listen(t, 1, func(c *Config) { c.Advertise = "web-1" })
		cutOff(net, a, b)
		result := make(chan error)
		go func() { result <- a.Connect(t.Context(), nodeAt(1)) }()
		synctest.Wait()

		must(t, a.Disconnect(t.Context(), b.Self()))
		net.heal()
		if err := <-result; !errors.Is(err, transport.ErrUnwanted) {
			t.Errorf("Connect returned %v; want ErrUnwanted", err)
		}
	})
}
