package memberlist

import (
	"net/netip"
	"testing"
)

func TestALinkLocalDefaultRouteIsAdvertised(t *testing.T) {
	const want = "169.254.7.1"
	got, err := defaultRouteSource(func(netip.Addr) netip.Addr { return netip.MustParseAddr(want) })
	if got != want || err != nil {
		t.Errorf("got %q, %v; want %s", got, err, want)
	}
}
