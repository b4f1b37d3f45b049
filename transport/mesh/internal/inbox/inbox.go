// Package inbox passes the messages and requests of peers to the program's handlers.
//
// A node has one [Server] with its handlers, and opens an [Inbox] for each link. The link's
// reader calls [Inbox.Put]. If the handler is free for that peer, Put starts a worker, which
// calls it. Otherwise the item waits in the queue of that peer and subject, and the worker
// takes it later. A queue has one worker for messages, which keeps them in order, and several
// for requests. So a slow handler delays only its own subject. If its queue is full, messages
// are dropped and requests are refused.
//
// For an inline handler that is free, Put does the worker's job itself.
package inbox

import (
	"cmp"
	"context"
	"log/slog"
	"maps"
	"sync"
	"sync/atomic"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/bulk"
	"github.com/libcluster-go/cluster/transport/mesh/internal/ratelog"
	"github.com/libcluster-go/cluster/transport/mesh/internal/tasks"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// A Message is what a handler is called with.
type Message struct {
	From    transport.Node
	Subject string
	Data    []byte
}

// A Key is what a handler is registered for.
type Key struct {
	Subject string
	Request bool // rather than one-way messages
}

// A Handler handles messages or requests. What Func returns matters only for requests.
type Handler struct {
	Func   func(context.Context, Message) ([]byte, error)
	Inline bool
}

// Options set up a Server. All fields are required.
type Options struct {
	Queue       int // bytes that may wait in a queue; an empty queue takes any item
	MaxRequests int // workers of a queue of requests
	MaxGone     int // peers without a link whose messages may still wait
	Budget      *bulk.Budget
	Tasks       *tasks.Group
	Log         *ratelog.Logger
}

// A Server has the handlers of a node. Its methods may be called from any goroutine.
type Server struct {
	Options
	// Close cancels the handlers' context. No handler is called afterwards.
	Close func()
	// Dropped and Unhandled count rejected messages, and Overloaded counts rejected requests.
	Dropped, Unhandled, Overloaded atomic.Int64

	ctx      context.Context                 //nolint:containedctx // for the handlers
	handlers atomic.Pointer[map[Key]Handler] // replaced, never changed

	mu   sync.Mutex
	gone map[wire.Instance]*sender // peers without a link, for which handlers may still run
}

// A sender holds the queues of one instance of a node. It outlives a link while handlers run,
// so that the order holds when the same instance connects again.
type sender struct {
	mu     sync.Mutex
	queues []*queue // those with a worker
}

// NewServer returns a server without handlers.
func NewServer(o Options) *Server {
	s := &Server{Options: o, gone: map[wire.Instance]*sender{}}
	s.ctx, s.Close = context.WithCancel(context.Background())
	s.handlers.Store(&map[Key]Handler{})
	return s
}

// Handle sets a handler. One without a Func removes it.
func (s *Server) Handle(key Key, h Handler) {
	s.mu.Lock()
	defer s.mu.Unlock()
	handlers := maps.Clone(*s.handlers.Load())
	if handlers[key] = h; h.Func == nil {
		delete(handlers, key)
	}
	s.handlers.Store(&handlers)
}

// An Item is a request, or messages to one subject that have arrived together.
type Item struct {
	Key
	ID   uint64 // of a request
	Data []byte
	More wire.Run // the messages after the first
	Held int      // bytes of the budget, which the inbox gives back

	in *Inbox
}

// A ReplyFunc sends a reply. Unless it may wait, it reports false if it would have to. Replies
// without data never have to.
type ReplyFunc func(reply wire.Message, mayWait bool) bool

// An Inbox takes what arrives on one link.
type Inbox struct {
	*sender
	server *Server
	from   *wire.Hello
	reply  ReplyFunc
	closed bool // the sender's mu guards it
}

// Open returns the inbox of a new link. The instance's previous inbox must be closed.
func (s *Server) Open(from *wire.Hello, reply ReplyFunc) *Inbox {
	s.mu.Lock()
	defer s.mu.Unlock()
	defer delete(s.gone, from.Instance)
	return &Inbox{sender: cmp.Or(s.gone[from.Instance], &sender{}), server: s, from: from, reply: reply}
}

// Close drops the waiting requests and whatever arrives later. Waiting messages are still
// handled, unless MaxGone is reached.
func (in *Inbox) Close() {
	s := in.server
	s.mu.Lock()
	defer s.mu.Unlock()
	maps.DeleteFunc(s.gone, func(_ wire.Instance, o *sender) bool { return !o.Busy() })
	s.gone[in.from.Instance] = in.sender
	in.mu.Lock()
	defer in.mu.Unlock()
	in.closed = true
	for _, q := range in.queues {
		for len(q.waiting) > 0 && (q.Request || len(s.gone) > s.MaxGone) {
			in.Reject(q.pop(), statusClosed)
		}
	}
}

// Busy reports whether a handler is running for the peer.
func (o *sender) Busy() bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.queues) > 0
}

// statusClosed rejects an item whose link has ended. It is never sent.
const statusClosed wire.Status = 255

// Reject drops an item and counts it. A request gets a reply with the status.
func (in *Inbox) Reject(i Item, why wire.Status) {
	s := in.server
	s.Budget.Give(i.Held)
	switch {
	case !i.Request && why == wire.StatusNoHandler:
		s.Unhandled.Add(int64(1 + i.More.Count))
		in.log(slog.LevelWarn, "no handler for a message, dropping it", i.Key)
	case !i.Request:
		s.Dropped.Add(int64(1 + i.More.Count))
	case why == wire.StatusOverloaded:
		s.Overloaded.Add(1)
	}
	if i.Request && why != statusClosed {
		in.reply(wire.Message{Type: wire.TypeReply, ID: i.ID, Status: why}, false)
	}
}

func (in *Inbox) log(level slog.Level, msg string, key Key, args ...any) {
	in.server.Log.Limited(level, msg, key.Subject, append(args, "subject", key.Subject, "node", in.from.Node)...)
}
