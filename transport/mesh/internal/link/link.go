// Package link is the connection with one peer after the handshake.
//
// [Link.Send] and [Link.Request] spend credit, and then put frames into the link's outbox or pass
// large messages to package bulk.
//
// [Link.Read] runs on its own goroutine. It puts messages and requests
// into the link's inbox, hands replies to the callers that wait for them, answers pings, and
// passes all other frames to its owner.
//
// A link has no timers for its heartbeat: the owner calls [Link.Tick]. The owner also calls
// [Link.Close], at the latest when Read has returned.
package link

import (
	"context"
	"crypto/x509"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/internal/async/signal"
	"github.com/libcluster-go/cluster/internal/async/tasks"
	"github.com/libcluster-go/cluster/transport/mesh/internal/auth"
	"github.com/libcluster-go/cluster/transport/mesh/internal/flow"
	"github.com/libcluster-go/cluster/transport/mesh/internal/inbox"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

const (
	// CloseTime is how long a closed link may take to send what is queued.
	CloseTime = time.Second
)

// Options are shared by the links of a node.
type Options struct {
	Outbox    flow.Options
	Inbox     *inbox.Server
	Budget    *flow.Budget
	StallTime time.Duration // how long a message waits for a handler that takes nothing
	Jam       signal.Signal // rung regularly while this node is jammed; see package credit

	Messages, Requests atomic.Int64 // count what was sent

	readers sync.Pool
}

// A Link is a connection with a peer. Its methods may be called from any goroutine.
type Link struct {
	// Since is when the link was made.
	Since time.Time

	options *Options
	session *auth.Session
	in      *inbox.Inbox
	out     *flow.Outbox
	large   *flow.Sender
	ctx     context.Context //nolint:containedctx // ends with Close
	cancel  context.CancelCauseFunc
	changed signal.Signal // rung at a pong, at each step of draining, and by Close

	credit        flow.Ledger
	accepting     context.Context //nolint:containedctx // ends when the link takes no new messages or requests
	stopAccepting context.CancelCauseFunc
	callers       atomic.Int64 // running calls of Request
	ending        atomic.Bool  // one of the two nodes is stopping
	unresponsive  atomic.Bool  // Drain has given up on the peer

	reads       atomic.Int64 // counts the reads that have returned bytes
	rtt         atomic.Int64
	previousRTT atomic.Int64
	lastReads   int64         // only Tick uses it
	silence     time.Duration // only Tick uses it

	mu             sync.Mutex
	lastID         uint64
	pending        map[uint64]chan wire.Message // requests that wait for a reply
	sent, received markers
}

// New turns a session into a link. On the acceptor, it sends the welcome that ends the handshake.
func New(o *Options, s *auth.Session) *Link { return newLink(o, s, false) }

func newLink(o *Options, s *auth.Session, loopback bool) *Link {
	l := &Link{Since: time.Now(), options: o, session: s, pending: map[uint64]chan wire.Message{}}
	l.ctx, l.cancel = context.WithCancelCause(context.Background())
	l.accepting, l.stopAccepting = context.WithCancelCause(context.Background())
	l.rtt.Store(int64(s.RTT))

	l.credit = flow.Ledger{Limits: s.Peer.Limits, RTT: l.steadyRTT, Waits: &o.Outbox.Waits, Jam: &o.Jam}
	l.in = o.Inbox.NewInbox(s.Peer, l, loopback)
	l.out = flow.NewOutbox(&o.Outbox, s.Conn, s.Raw, l.crowded)
	l.large = flow.NewSender(l.out, l.steadyRTT, o.StallTime, &o.Jam)

	if !s.Dialled {
		l.Control(wire.TypeWelcome, nil)
	}
	l.in.Open()
	return l
}

// Control sends a frame ahead of the queued messages. It never waits.
func (l *Link) Control(t wire.Type, payload []byte) { l.out.Control(wire.Append(nil, t, payload)) }

// Certificate implements inbox.Link.
func (l *Link) Certificate() *x509.Certificate { return l.session.Certificate() }

// await waits until ready, which is called with mu held, returns true or the link is closed.
func (l *Link) await(ctx context.Context, timeout time.Duration, ready func() bool) {
	tasks.Await(ctx, &l.changed, timeout, func() bool {
		l.mu.Lock()
		defer l.mu.Unlock()
		return l.ctx.Err() != nil || ready()
	})
}
