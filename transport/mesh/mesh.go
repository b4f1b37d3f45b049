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

// SetSecrets changes the secret without a restart. To keep all links, set [new, old] on every node, and then
// [new] on every node. A peer that can't prove a remaining secret within 10 seconds loses its link and streams.
// The gossip strategy adopts the new secrets too, if it has started with the mesh's.
//
// It fails if the secrets break the rules of Config.Secrets, or if the mesh was started without any.
func (m *Mesh) SetSecrets(secrets []string) error { return hidden.Get(m).SetSecrets(secrets) }

// SetMeta replaces Config.Meta. Peers see the change within about a second. It fails if meta is too large, and
// with [ErrClosed].
func (m *Mesh) SetMeta(meta map[string]string) error { return hidden.Get(m).SetMeta(meta) }

// Ban keeps a node away from this one. It cuts the link and the streams with n immediately, and refuses new
// ones until [Mesh.Unban] is called with the same name. It fails if n is invalid.
//
// The ban is for n's addresses, so it outlasts a restart of n, but not a move. It applies only to this node:
// n stays a member while other nodes are linked with it.
func (m *Mesh) Ban(n transport.Node) error { return hidden.Get(m).Ban(n) }

// Unban lifts the ban of n, if there is one. It fails if n is invalid.
func (m *Mesh) Unban(n transport.Node) error { return hidden.Get(m).Unban(n) }
