package memberlist_test

import (
	"context"
	"net/netip"
	"testing"
	"testing/synctest"

	swim "github.com/hashicorp/memberlist"

	"github.com/libcluster-go/cluster/transport/memberlist"
)

func TestLinkLocalAddressWithoutZoneIsNotDialled(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newNetwork(t)
		at := func(addr string) func(*memberlist.Config) {
			return func(c *memberlist.Config) {
				c.Settings = func(c *swim.Config) { c.Transport = w.host(addr) }
				c.Lookup = func(context.Context, string, string) ([]netip.Addr, error) {
					return []netip.Addr{netip.MustParseAddr("fe80::2"), netip.MustParseAddr("fd00::2")}, nil
				}
			}
		}
		w.start(t, 1, at("[fd00::2]:4370"))
		connect(t, w.start(t, 0, at("[fd00::1]:4370")), "web-2:4370")
	})
}
