//go:build !older

package main

// With the default settings, 500 memberlist nodes that start together need more than one
// core. When they don't get it, joins and probes time out, which causes even more work.
// This file slows nodes down until a small machine can run 1,000.

import (
	"context"
	"time"

	swim "github.com/hashicorp/memberlist"
)

// slowDown has a node probe as on a WAN, and gossip less. It exchanges its whole list more
// often instead, and still gives up on a suspect within a minute.
func slowDown(c *swim.Config) {
	c.ProbeInterval, c.ProbeTimeout, c.TCPTimeout = 5*time.Second, 3*time.Second, 30*time.Second
	c.SuspicionMult, c.SuspicionMaxTimeoutMult = 2, 2
	c.GossipInterval, c.UDPBufferSize, c.RetransmitMult = 4*time.Second, 2800, 1
	c.PushPullInterval = 10 * time.Second // memberlist multiplies it by 6 for 1,000 nodes
}

// A slowNode wakes its supervisor at most every 20 seconds.
type slowNode struct{ scaleNode }

func (n slowNode) Changed(ctx context.Context) <-chan struct{} {
	all, few := n.scaleNode.Changed(ctx), make(chan struct{})
	go func() { // ends with the process, like the supervisor
		for range all {
			few <- struct{}{}
			time.Sleep(20 * time.Second)
		}
	}()
	return few
}
