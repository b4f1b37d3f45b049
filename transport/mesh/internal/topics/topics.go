// Package topics is the mesh's part of package pubsub: it sends publications to all peers, and
// decides where subscribers get a gap.
//
// Each side reports the gaps that it can know of. The publisher sends a gap frame
//
//   - when it begins to skip a peer, and again when the peer has caught up;
//   - when a publication has failed for one peer, but reached another;
//   - at the start of a link, if it has published before. The frame says how long ago.
//
// The subscriber's node reports a gap by itself
//
//   - when a link ends without a confirmed leave;
//   - when a member hasn't been linked for UnlinkedTime, and again when it is linked or gone;
//   - when a member that has been ready is gone without ever having been linked.
//
// It ignores all gaps from before it joined.
package topics

import (
	"context"
	"errors"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/internal/async/ratelog"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/inbox"
	"github.com/libcluster-go/cluster/transport/mesh/internal/link"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// ErrTaken means that the hub has a receiver already.
var ErrTaken = errors.New("pubsub: this mesh has a PubSub already; share that one")

// A Port lets package pubsub reach the hub of a mesh, which has no exported method for that. The
// mesh embeds a Port, and so gets its unexported method.
type Port struct{ h *Hub }

// NewPort returns the port of a hub.
func NewPort(h *Hub) Port { return Port{h} }

func (p Port) hub() *Hub { return p.h }

// Of returns the hub of a mesh.
func Of(mesh interface{ hub() *Hub }) *Hub { return mesh.hub() }

// Options set up a Hub. All fields are required.
type Options struct {
	Inbox    *inbox.Server
	Tracing  *link.Tracing
	Log      *ratelog.Logger
	Unsent   *atomic.Int64 // counts the publications that a node is skipped for
	Loopback func() (*link.Link, error)
	// Failed returns the error for a node that a publication hasn't reached.
	Failed func(n transport.Node, cause error) error
}

// A Hub has the publications and gaps of one node. The mesh calls LinkUp, LinkDown, SetJoining and
// Tick under the lock with which it starts and ends links. Its other methods may be called from any
// goroutine.
type Hub struct {
	options    Options
	ctx        context.Context //nolint:containedctx // ends with Close
	cancel     context.CancelCauseFunc
	attached   atomic.Bool
	buffers    sync.Pool // of *[]byte
	publishing sync.WaitGroup

	mu          sync.Mutex
	closed      error
	peers       []*recipient // replaced, and never changed
	self        *recipient   // nil until it is needed
	published   bool         // since the last Tick
	publishedBy time.Time    // the latest Tick that followed a publication; zero if none has

	// The mesh's lock guards the rest.
	announced bool // SetJoining has been called
	absent    map[wire.Instance]*absence
}

// New returns the hub of a node that counts as joined, as one without a supervisor does.
func New(o Options) *Hub {
	h := &Hub{options: o, absent: map[wire.Instance]*absence{}}
	h.ctx, h.cancel = context.WithCancelCause(context.Background())
	h.buffers.New = func() any { return new([]byte) }
	o.Inbox.SetJoined(new(time.Now()))
	return h
}

// A Receiver gets the publications and gaps of all nodes, like a handler.
type Receiver interface {
	Receive(ctx context.Context, topic []byte, m *inbox.Message)
	Gap(from transport.Node)
}

// Attach sets the receiver. It fails with ErrTaken, or with the error that was given to Close.
func (h *Hub) Attach(r Receiver) error {
	if err := context.Cause(h.ctx); err != nil {
		return err
	}
	if h.attached.Swap(true) {
		return ErrTaken
	}

	receive := func(ctx context.Context, m *inbox.Message) ([]byte, error) {
		topic, data, ok := wire.DecodePublication(m.Data)
		m.Data = data
		switch t := h.options.Tracing.Load(); {
		case !ok: // a message that can't be read is missing, too
			r.Gap(m.From)
		case t == nil:
			r.Receive(ctx, topic, m)
		default:
			op := link.Operation{Kind: "publish", Node: m.From, Subject: string(topic), Header: m.Header}
			_ = t.Handle(ctx, op, func(ctx context.Context) error { r.Receive(ctx, topic, m); return nil })
		}
		return nil, nil
	}
	h.options.Inbox.Handle(wire.Key{Subject: wire.TopicSubject}, inbox.Handler{Func: receive, Gap: r.Gap})
	return nil
}

// Detach removes the receiver.
func (h *Hub) Detach() {
	h.options.Inbox.Handle(wire.Key{Subject: wire.TopicSubject}, inbox.Handler{})
	h.attached.Store(false)
}

// Attached reports whether there is a receiver.
func (h *Hub) Attached() bool { return h.attached.Load() }

// Tracer returns the node's tracer, or nil.
func (h *Hub) Tracer() *link.Tracer { return h.options.Tracing.Load() }

// Close fails publications with err. When it returns, all gaps that are due to peers have been
// queued, so the links may end with a leave.
func (h *Hub) Close(err error) {
	h.mu.Lock()
	h.closed = err
	peers := h.peers
	h.mu.Unlock()

	h.cancel(err)
	h.publishing.Wait()
	for _, r := range peers {
		if r.behind.Load() {
			r.link.SendGap()
		}
	}
}
