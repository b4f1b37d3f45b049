// Package bulk splits large messages into parts, and joins them again, so that small messages
// can travel between the parts.
//
// A [Sender] announces a message and queues its parts one by one. The [Receiver] acknowledges
// every fourth part, and the sender keeps only a window of parts unacknowledged. Without the
// window, small messages would wait behind megabytes in the buffers of both kernels.
//
// Messages of one subject go one after the other. Up to [MaxOpen] subjects take turns.
package bulk

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh/internal/outbox"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

const (
	// MaxOpen is how many messages may be unfinished on a link in one direction.
	MaxOpen = 4

	partSize    = 32<<10 - 32 // fits two TLS records with its header
	partsPerAck = 4
	// The window has minWindow parts, and one more for each partTime of the round trip. That
	// allows about a gigabit per second at any distance.
	minWindow = 2 * partsPerAck
	partTime  = 250 * time.Microsecond
)

// A Sender sends the large messages of one link. Its methods may be called from any goroutine.
type Sender struct {
	out    *outbox.Outbox
	open   chan struct{} // a token for each unfinished message
	window chan struct{} // a token for each unacknowledged part

	mu       sync.Mutex
	number   uint32                   // of the latest message
	senders  int                      // calls of Send
	subjects map[string]chan struct{} // a token while a message of the subject is being sent
}

// NewSender returns a sender for a link with the given round-trip time.
func NewSender(out *outbox.Outbox, rtt time.Duration) *Sender {
	return &Sender{out: out, open: make(chan struct{}, MaxOpen), window: make(chan struct{}, minWindow+rtt/partTime)}
}

// Send returns when the last part of m is queued. Its errors are those of the outbox. If ctx
// is done first, the receiver is told to forget the message.
func (s *Sender) Send(ctx context.Context, m wire.Message) error {
	number, subject := s.enter(m.Subject)
	defer s.leave()
	for _, turn := range []chan struct{}{subject, s.open} {
		if err := acquire(ctx, turn); err != nil {
			return err
		}
		defer release(turn)
	}
	head, data := m.Head(nil)[wire.HeaderSize:], m.Data
	large := wire.Large{Number: number, Type: m.Type, Length: uint32(len(head) + len(data))}
	if err := s.out.Send(ctx, outbox.Wait, wire.Append(nil, wire.TypeLarge, large.Encode()), nil); err != nil {
		return err
	}
	for part := range slices.Chunk(data, partSize) {
		if err := s.sendPart(ctx, append(partHead(number, len(head)+len(part)), head...), part); err != nil {
			_ = s.out.Send(ctx, outbox.Force, partHead(number, 0), nil)
			return err
		}
		head = nil // only the first part has it
	}
	return nil
}

func (s *Sender) sendPart(ctx context.Context, head, data []byte) (err error) {
	if err = acquire(ctx, s.window); err == nil {
		if err = s.out.Send(ctx, outbox.Bulk, head, data); err != nil {
			release(s.window)
		}
	}
	return err
}

// Acked handles an ack frame.
func (s *Sender) Acked() {
	for range partsPerAck {
		release(s.window)
	}
}

func (s *Sender) enter(subject string) (number uint32, turn chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.senders++; s.senders == 1 {
		s.subjects = map[string]chan struct{}{} // forget the subjects of the past
	}
	if s.subjects[subject] == nil {
		s.subjects[subject] = make(chan struct{}, 1)
	}
	s.number++
	return s.number, s.subjects[subject]
}

func (s *Sender) leave() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.senders--
}

func partHead(number uint32, size int) []byte {
	return binary.BigEndian.AppendUint32(wire.AppendHeader(nil, wire.TypePart, 4+size), number)
}

func acquire(ctx context.Context, tokens chan struct{}) error {
	select {
	case tokens <- struct{}{}:
		return nil
	case <-ctx.Done():
		return fmt.Errorf("%w: %w", outbox.ErrFull, context.Cause(ctx))
	}
}

func release(tokens chan struct{}) {
	select {
	case <-tokens:
	default: // the peer has acknowledged more than was sent
	}
}
