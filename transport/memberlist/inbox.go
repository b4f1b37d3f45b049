package memberlist

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"runtime/debug"
	"slices"
	"sync"
	"time"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

const (
	maxQueued       = 16 << 20        // bytes that may wait for one handler
	messageOverhead = 256             // the overhead in bytes that is charged for each queued message
	drainTime       = 5 * time.Second // how long Close waits for handlers
	warnInterval    = time.Minute     // between two warnings about drops with the same cause
)

// Why a message is dropped.
var (
	errNoHandler   = errors.New("the subject has no handler")
	errSlowHandler = errors.New("the handler is too slow")
)

// Traffic implements [transport.TrafficReporter]. Dropped counts the messages whose handler was too
// slow. It may be called after Close, too.
func (t *Transport) Traffic() transport.Traffic {
	t.inbox.mu.Lock()
	defer t.inbox.mu.Unlock()

	traffic := t.inbox.traffic
	traffic.Sent = t.sent.Load()
	return traffic
}

// An inbox passes messages to their handlers without making memberlist wait.
type inbox struct {
	ctx     context.Context //nolint:containedctx // for the handlers
	log     *slog.Logger
	drained chan struct{} // gets a token when a queue is removed

	mu       sync.Mutex
	handlers map[string]mesh.Handler
	queues   map[string]*queue   // by subject; each has a goroutine, which removes it once it is empty
	warned   map[error]time.Time // when each cause of drops was last logged
	traffic  transport.Traffic
	closed   bool
}

type queue struct {
	messages []mesh.Message
	bytes    int
}

func newInbox(ctx context.Context, log *slog.Logger) *inbox {
	return &inbox{
		ctx: ctx, log: log, drained: make(chan struct{}, 1),
		handlers: map[string]mesh.Handler{}, queues: map[string]*queue{}, warned: map[error]time.Time{},
	}
}

func (in *inbox) setHandler(subject string, h mesh.Handler) {
	in.mu.Lock()
	defer in.mu.Unlock()

	if h == nil {
		delete(in.handlers, subject)
	} else {
		in.handlers[subject] = h
	}
}

// put queues a message or drops it.
func (in *inbox) put(msg mesh.Message) {
	if err := in.enqueue(msg); err != nil {
		in.drop(msg, err)
	}
}

func (in *inbox) enqueue(msg mesh.Message) error {
	in.mu.Lock()
	defer in.mu.Unlock()

	in.traffic.Received++
	q := in.queues[msg.Subject]
	switch {
	case in.closed:
		return mesh.ErrClosed
	case in.handlers[msg.Subject] == nil:
		return errNoHandler
	case q == nil:
		q = &queue{}
		in.queues[msg.Subject] = q
		go in.deliver(msg.Subject)
	case q.bytes >= maxQueued:
		return errSlowHandler
	}

	q.messages = append(q.messages, msg)
	q.bytes += len(msg.Data) + messageOverhead
	return nil
}

func (in *inbox) drop(msg mesh.Message, cause error) {
	in.mu.Lock()
	if errors.Is(cause, errNoHandler) {
		in.traffic.Unhandled++
	} else {
		in.traffic.Dropped++
	}
	warn := time.Since(in.warned[cause]) >= warnInterval
	if warn {
		in.warned[cause] = time.Now()
	}
	in.mu.Unlock()

	if warn {
		in.log.Warn("dropping messages", "cause", cause, "subject", msg.Subject, "node", msg.From)
	}
}

// deliver handles a subject's messages until none is left.
func (in *inbox) deliver(subject string) {
	for {
		msg, h, ok := in.next(subject)
		switch {
		case !ok:
			return
		case h == nil:
			in.drop(msg, errNoHandler)
		default:
			in.call(h, msg)
		}
	}
}

// next takes a message from a queue. If there is none, it removes the queue.
func (in *inbox) next(subject string) (msg mesh.Message, h mesh.Handler, ok bool) {
	in.mu.Lock()
	defer in.mu.Unlock()

	q := in.queues[subject]
	if len(q.messages) == 0 {
		delete(in.queues, subject)
		wake(in.drained)
		return msg, nil, false
	}

	msg = q.messages[0]
	q.messages[0] = mesh.Message{} // let go of the data
	q.messages = q.messages[1:]
	q.bytes -= len(msg.Data) + messageOverhead
	return msg, in.handlers[subject], true
}

func (in *inbox) call(h mesh.Handler, msg mesh.Message) {
	defer func() {
		if v := recover(); v != nil {
			in.log.Error("a handler panicked", "subject", msg.Subject, "panic", v, "stack", string(debug.Stack()))
		}
	}()
	h(in.ctx, msg)
}

// close refuses further messages, and waits for the handlers.
func (in *inbox) close() error {
	timeout := time.After(drainTime)
	for {
		in.mu.Lock()
		in.closed = true
		busy := slices.Sorted(maps.Keys(in.queues))
		in.mu.Unlock()

		if len(busy) == 0 {
			return nil
		}
		select {
		case <-in.drained:
		case <-timeout:
			dropped := in.dropAll()
			return fmt.Errorf("memberlist: closing dropped %d messages of the subjects %q: %w", dropped, busy, mesh.ErrHandlerBusy)
		}
	}
}

func (in *inbox) dropAll() (dropped int64) {
	in.mu.Lock()
	defer in.mu.Unlock()

	for _, q := range in.queues {
		dropped += int64(len(q.messages))
		*q = queue{}
	}
	in.traffic.Dropped += dropped
	return dropped
}
