package memberlist

import (
	"net"
	"slices"
	"time"

	"github.com/libcluster-go/cluster/internal/async"
)

// watchAddress warns if the host loses the address that this node advertises, because memberlist can't change it. An
// address that was never the host's own, as behind a NAT, isn't watched.
func (t *swimTransport) watchAddress() {
	const interval = 2 * time.Second // shorter than it takes to blame UDP
	if !t.hasAddress() {
		return
	}

	for misses := 0; t.ctx.Err() == nil; async.Sleep(t.ctx, interval) {
		if misses++; t.hasAddress() {
			misses = 0
		}
		t.lostAddress.Store(misses > 0)
		if misses == 5 { // an interface that restarts gets its address back sooner
			t.config.Logger.Warn("this host no longer has the address that the node advertises", "advertise", t.self,
				"hint", "if the host's address has changed, restart this node")
		}
	}
}

func (t *swimTransport) hasAddress() bool {
	own := net.ParseIP(t.self.Host())
	addrs, _ := net.InterfaceAddrs() // a system that can't list them fails the first check, which ends the watch
	return slices.ContainsFunc(addrs, func(a net.Addr) bool {
		network, ok := a.(*net.IPNet)
		return ok && network.IP.Equal(own)
	})
}
