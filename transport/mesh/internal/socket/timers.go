package socket

import (
	"net"
	"time"
)

// The mesh decides when a silent peer is dead. This file keeps the kernel from deciding sooner.
//
// In a data center, Linux retransmits a lost segment after about 0.2, 0.4, 0.8, 1.7, 3.3 and 6.7 s. A ping that meets
// an outage of 5 s is answered after 6.7 s, and the defaults leave it 8 s. After delays or earlier outages, the backoff
// can be a quarter longer, which is too long. On Linux 6.15 and later, a link limits the backoff (TCP_RTO_MAX_MS). On
// other systems, only outages of under 4 s are always survived; a DownAfter of 13 s makes that 5 s.

const (
	// KeepAliveIdle is how long a stream is idle before the kernel probes it. It is Go's default.
	KeepAliveIdle = 15 * time.Second

	keepAliveProbes = 9
	// maxOutage caps the outage that a connection is set to survive, so that it fits all socket options. Linux allows
	// at most 32,767 s between two probes.
	maxOutage = 72 * time.Hour
)

// HoldLink makes the kernel retransmit throughout an outage, whatever the system's
// settings are. A link has no keepalive, because it has pings.
//
// Where the kernel allows it, retransmissions are at most maxBackoff apart. Otherwise the backoff doubles each time,
// and a link can stay silent for twice as long as the network was down.
func (c *Conn) HoldLink(outage, maxBackoff time.Duration) {
	if c.raw != nil {
		retransmitFor(c.raw, min(outage, maxOutage), maxBackoff)
	}
}

// HoldStream turns on keepalive, which gives up only after the given time. It keeps an idle
// stream in the tables of firewalls, and ends one whose path is dead although the link's isn't.
//
// Retransmission keeps the system's limit. On Linux, a limit of our own would also end a stream
// whose reader is merely slow (tcp(7), TCP_USER_TIMEOUT).
func (c *Conn) HoldStream(outage time.Duration) {
	if tcp, ok := c.Conn.(*net.TCPConn); ok {
		interval := min(outage, maxOutage) / (keepAliveProbes - 1) // the last probe leaves after the outage
		_ = tcp.SetKeepAliveConfig(net.KeepAliveConfig{Enable: true, Idle: KeepAliveIdle, Interval: interval, Count: keepAliveProbes})
	}
}
