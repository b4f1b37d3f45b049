// Package transport has the types that strategies, transports, and programs share. A [Node] is the address of one
// instance of a service, and a [Member] describes a running one.
//
// A transport holds the connections between nodes. Package mesh is the default, and package memberlist is for larger
// clusters. For custom connections, set Connect, Disconnect, and ListNodes in a cluster.Topology.
package transport

import "errors"

// ErrSelf means that a name leads back to this node. A topology's Connect can return it so that the name isn't mistaken
// for a node that's down.
var ErrSelf = errors.New("transport: that node is this node itself")
