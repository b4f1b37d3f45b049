// Package topics is the mesh's part of package pubsub: it sends publications to all peers, and
// decides where subscribers get a gap.
//
// Each side reports the gaps that it can know of. The publisher sends a gap frame
//
//   - in the place of the publications that it has dropped for a peer;
//   - at the start of a link, if it has published before. The frame says how long ago.
//
// The subscriber's node reports a gap by itself
//
//   - when it has joined;
//   - when a link ends, unless the peer has left or this node stops;
//   - in the place of the publications that it has dropped after the end of their link;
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
	"github.com/libcluster-go/cluster/internal/async/signal"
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
	Unsent   *atomic.Int64 // counts the publications that were dropped, once for each node
	Loopback func() (*link.Link, error)
}

// A Hub has the publications and gaps of one node. The mesh calls LinkUp, LinkDown, SetJoining and
// Tick under the lock with which it starts and ends links. Its other methods may be called from any
// goroutine.
type Hub struct {
	options  Options
	attached atomic.Bool
	moved    signal.Signal // rung when a backlog has shrunk, and by Close

	mu          sync.Mutex
	closed      error
	recipients  []*recipient
	self        *recipient // among the recipients, once it is needed
	scratch     []byte     // encodes a publication
	last        *entry     // of the backlog
	end         position   // behind last
	published   bool       // since the last Tick
	publishedBy time.Time  // the latest Tick that followed a publication; zero if none has
	waiting     int        // calls of Publish that wait for room
	ticks       int        // since periodBegan
	periodBegan time.Time  // of the current warnPeriod

	// The mesh's lock guards the rest.
	announced bool // SetJoining has been called
	absent    map[wire.Instance]*absence
}

// New returns the hub of a node that counts as joined, as one without a supervisor does.
func New(o Options) *Hub {
	h := &Hub{options: o, periodBegan: time.Now(), absent: map[wire.Instance]*absence{}}
	o.Inbox.SetJoined(new(time.Now()))
	return h
}

// A Receiver gets the publications and gaps of all nodes, like a handler.
type Receiver interface {
	Receive(ctx context.Context, topic []byte, m *inbox.Message)
	// Gap returns a function that reports a gap to the present subscribers, or nil if none wants it.
	Gap() func(from transport.Node)
}

// Attach sets the receiver. It fails with ErrTaken, or with the error that was given to Close.
func (h *Hub) Attach(r Receiver) error {
	h.mu.Lock()
	defer h.mu.Unlock()
	if h.closed != nil {
		return h.closed
	}
	if h.attached.Swap(true) {
		return ErrTaken
	}

	receive := func(ctx context.Context, m *inbox.Message) ([]byte, error) {
		topic, data, ok := wire.DecodePublication(m.Data)
		m.Data = data
		switch t := h.options.Tracing.Load(); {
		case !ok: // a message that can't be read is missing, too
			if report := r.Gap(); report != nil {
				report(m.From)
			}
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

// Close fails new and waiting calls of Publish with err. The backlog is still sent.
func (h *Hub) Close(err error) {
	h.mu.Lock()
	defer h.mu.Unlock()
	h.closed = err
	h.moved.Ring()
}
