package mesh

import (
	"context"
	"net"

	"github.com/libcluster-go/cluster/internal/hidden"
	"github.com/libcluster-go/cluster/transport"
)

// A Mesh is this node's links with all other nodes. Supervisor.Mesh of package cluster returns it. Its methods
// may be called from any goroutine, including from handlers.
type Mesh struct{ face }

type face = hidden.Value[implementation]

// implementation does the work of a Mesh. It is in internal/tcpmesh.
type implementation interface { //nolint:interfacebloat // it has every method of Mesh
	Self() transport.Node
	SetSecrets(secrets []string) error
	SetMeta(meta map[string]string) error
	SetTracer(t Tracer)
	Ban(n transport.Node) error
	Unban(n transport.Node) error

	Handle(subject string, h Handler) error
	Send(ctx context.Context, n transport.Node, subject string, data []byte, options ...SendOption) error
	Broadcast(ctx context.Context, subject string, data []byte, options ...SendOption) error

	Respond(subject string, r Responder) error
	Request(ctx context.Context, n transport.Node, subject string, data []byte, options ...SendOption) ([]byte, error)

	Subscribe(topic string, s Subscriber) (unsubscribe func(), err error)
	Publish(ctx context.Context, topic string, data []byte, options ...SendOption) error

	ListenService(service string) (net.Listener, error)
	Dial(ctx context.Context, n transport.Node, service string) (net.Conn, error)
}

// Self returns this node's name, with the address that it currently advertises.
func (m *Mesh) Self() transport.Node { return hidden.Get(m).Self() }

// SetSecrets changes the secret without a restart. To keep all links, set [new, old] on every node, and then [new] on
// every node. A peer that can't prove a remaining secret within 10 seconds loses its link and streams. The gossip
// strategy adopts the new secrets too, if it started with the same secrets as the mesh.
//
// SetSecrets fails if the secrets break the rules of Config.Secrets, or if the mesh was started without secrets.
func (m *Mesh) SetSecrets(secrets []string) error { return hidden.Get(m).SetSecrets(secrets) }

// SetMeta replaces Config.Meta. Peers see the change within about a second. SetMeta fails if meta is too large. After
// this node has stopped, it fails with [ErrClosed].
func (m *Mesh) SetMeta(meta map[string]string) error { return hidden.Get(m).SetMeta(meta) }

// Ban stops this node from talking to node n. It immediately cuts the link and the streams with n, and refuses new ones
// until [Mesh.Unban] is called with the same name. Ban fails if n is invalid.
//
// The ban covers n's addresses. It still holds if n restarts, but not if n moves to another address. Only this node
// enforces the ban: n stays a member while other nodes are linked with n.
func (m *Mesh) Ban(n transport.Node) error { return hidden.Get(m).Ban(n) }

// Unban lifts the ban of n, if there is one. It fails if n is invalid.
func (m *Mesh) Unban(n transport.Node) error { return hidden.Get(m).Unban(n) }
