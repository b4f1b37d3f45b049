//go:build linux

package hosts

import (
	"fmt"
	"strings"
	"time"
)

const outageRules = `table bridge outage
delete table bridge outage
table bridge outage {
	set down { type ifname; flags timeout; elements = { %s }; }
	chain forward { type filter hook forward priority 0; iifname @down drop; }
}
`

// Outage drops all packets for d, and returns when that is over. The kernel ends the outage, so it
// lasts no longer on a busy machine.
func (n *Net) Outage(d time.Duration) {
	n.tb.Helper()
	var ports []string
	for _, h := range n.Hosts {
		ports = append(ports, fmt.Sprintf("%q timeout %dms", h.port, d.Milliseconds()))
	}

	n.ipWith(fmt.Sprintf(outageRules, strings.Join(ports, ", ")), "netns", "exec", n.bridge, "nft", "-f", "-")
	time.Sleep(d)
}
