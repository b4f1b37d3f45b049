package tcpmesh

import (
	"context"
	"errors"
	"net"
	"syscall"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/tcpmesh/socket"
	"github.com/libcluster-go/cluster/internal/tcpmesh/wire"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// Advice explains what an error from [Mesh.Connect] usually means, and what to do about it. It also
// recognises errors from package transport and net.Dial. If several addresses have failed, it
// explains one of them. It returns "" for nil and for unknown errors. The text is meant for humans,
// and may change.
func Advice(err error) string {
	op, ok := errors.AsType[*net.OpError](err)
	dialing := ok && op.Op == "dial"
	_, own := errors.AsType[*mesh.NodeError](err)
	lookup, lookingUp := errors.AsType[*net.DNSError](err)
	switch code := codeOf(err); {
	case lookingUp && !lookup.IsNotFound:
		return "the DNS lookup fails, so the name may be right: check this host's DNS servers"
	case lookingUp || errors.Is(err, contract.ErrUnresolved):
		return "DNS gives no address for the name: correct the name in the source, or make this host's DNS servers know it"
	case errors.Is(err, ErrWrongSecret):
		return "the secrets differ: set CLUSTER_SECRET to the same value on all nodes"
	case errors.Is(err, contract.ErrUnwanted):
		return "one of the two nodes was removed, or has banned the other: " +
			"check that each node's source lists that node itself"
	case code == CodeCluster:
		return "the cluster names differ: if the node belongs to this cluster, set CLUSTER_NAME to the same value on all nodes; if not, remove the node from the source"
	case code == CodeAddressConflict:
		return "two nodes advertise the same address: set CLUSTER_ADVERTISE on each to where the others reach it"
	case code == CodeTLS:
		return "a certificate was refused: check its authority, its names and its dates"
	case code != codeNone:
		return "the network and the secret are fine, but one of the two nodes refuses the link: the error has its reason"
	case errors.Is(err, socket.ErrBusy):
		return "this node had many others to dial first: if that lasts, give it more CPU, or list fewer dead hosts"
	case dialing && op.Timeout():
		return "the host is down, or a firewall drops the packets: allow TCP to that port from every node"
	case socket.Is(err, syscall.EHOSTUNREACH) || socket.Is(err, syscall.ENETUNREACH):
		return "the host is down or on another network, or a firewall rejects the packets: check the address, and allow TCP to that port from every node"
	case socket.Is(err, syscall.ECONNREFUSED):
		return "nothing listens there, or a firewall rejects the connection: start the node; if it is running, check where it listens (for a mesh, CLUSTER_BIND), and that the source gives that port"
	case errors.Is(err, ErrHandshakeTime) || own && errors.Is(err, context.DeadlineExceeded):
		return "the program doesn't answer in time: check that it is a node, and isn't stopped or overloaded; otherwise try a lower MTU"
	case errors.Is(err, wire.ErrProtocol) || errors.Is(err, errHungUp):
		return "the port is open, but the handshake fails: check that the program there is a node of this cluster, and read its log; if that shows a timeout, try a lower MTU"
	}
	return ""
}
