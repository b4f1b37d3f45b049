// Package transport has the types that strategies, transports and programs share: the [Node] that names an
// instance of a service, and the [Member] that describes a running one.
//
// A transport holds the links between nodes. Package transport/mesh is the default, and transport/memberlist
// is for larger clusters. To use your own connections, set Connect, Disconnect and ListNodes in a
// cluster.Topology.
package transport

import "errors"

// ErrSelf means that a name leads back to this node. A topology's Connect may return it, so that the name
// isn't treated as a node that is down.
var ErrSelf = errors.New("transport: that node is this node itself")
