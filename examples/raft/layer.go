package main

import (
	"context"
	"fmt"
	"net"
	"time"

	"github.com/hashicorp/raft"
	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// A streamLayer carries Raft over the mesh's streams. It implements [raft.StreamLayer].
// Raft's addresses are the names of nodes, so a node may restart at any IP address.
type streamLayer struct {
	net.Listener

	mesh    *mesh.Mesh
	service string
}

// Addr returns this node's name.
func (l streamLayer) Addr() net.Addr { return mesh.NodeAddr{Node: cluster.Node(l.mesh.Self().Name())} }

// Dial opens a stream to the node with the given name.
func (l streamLayer) Dial(name raft.ServerAddress, timeout time.Duration) (net.Conn, error) {
	node, err := findPeer(l.mesh, string(name))
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(context.Background(), timeout)
	defer cancel()
	return l.mesh.Dial(ctx, node, l.service)
}

func findPeer(m *mesh.Mesh, name string) (cluster.Node, error) {
	var found []cluster.Node
	for _, peer := range m.Snapshot().Links {
		if peer.Node.Name() == name {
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
