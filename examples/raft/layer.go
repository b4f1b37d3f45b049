package main

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libcluster-go/cluster"
)

// A streamLayer carries Raft over the mesh's streams. It implements [raft.StreamLayer].
// Raft's addresses are the names of nodes, so a node may restart at any IP address.
type streamLayer struct {
	net.Listener

	sup     *cluster.Supervisor
	service string
}

// Addr returns this node's name.
func (l streamLayer) Addr() net.Addr { return nameAddr(l.sup.Mesh().Self().Name()) }

// A nameAddr is the name of a node as a [net.Addr].
type nameAddr string

func (nameAddr) Network() string  { return "mesh" }
func (a nameAddr) String() string { return string(a) }

// Dial opens a stream to the node with the given name.
func (l streamLayer) Dial(name raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	node, err := findPeer(l.sup, string(name))
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return l.sup.Mesh().Dial(ctx, node, l.service)
}

func findPeer(sup *cluster.Supervisor, name string) (cluster.Node, error) {
	var found []cluster.Node
	for _, peer := range sup.Members().All() {
		if peer.Linked && !peer.Self && peer.Node.Name() == name {
			found = append(found, peer.Node)
		}
	}

	switch len(found) {
	case 0:
		return "", fmt.Errorf("node %q is not linked", name)
	case 1:
		return found[0], nil
	default:
		return "", fmt.Errorf("the nodes %v have the same name; stop all but one", found)
	}
}
