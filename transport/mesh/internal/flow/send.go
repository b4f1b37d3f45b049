package flow

import (
	"context"
	"encoding/binary"
	"slices"
	"sync"
	"time"

	"github.com/libcluster-go/cluster/internal/async/signal"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// This file splits large messages into parts, and joins them again, so that small messages
// can travel between the parts.
//
// A [Sender] announces a message. If that is too large for its subject's credit to cover, it
// waits until the [Receiver] grants room from its node's [Budget]. Then it queues the parts one by
// one; up to [MaxOpen] messages take turns. The receiver acknowledges every fourth part, and the
// sender keeps only a window of parts unacknowledged. Without the window, small messages would
// wait behind megabytes in the buffers of both kernels.

const (
	// MaxAnnounced is how many messages may be unfinished on a link in one direction.
	MaxAnnounced = 1024
	// MaxOpen is how many of them may have begun to send parts.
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
	out       *Outbox
	rtt       func() time.Duration
	stallTime time.Duration
	jam       *signal.Signal
	announced chan struct{} // a token for each unfinished message
	open      chan struct{} // a token for each message that is sending parts
	turn      chan struct{} // a token while one of them queues a part
	acked     signal.Signal

	mu      sync.Mutex
	number  uint32                   // of the latest message
	grants  map[uint32]chan struct{} // a token reports progress; closed when room is granted
	window  int
	unacked int
}

// NewSender returns the sender of a link. A one-way message gives up waiting for room after
// stallTime without progress, and a request when jam rings.
func NewSender(out *Outbox, rtt func() time.Duration, stallTime time.Duration, jam *signal.Signal) *Sender {
	return &Sender{
		out: out, rtt: rtt, stallTime: stallTime, jam: jam, grants: map[uint32]chan struct{}{},
		announced: make(chan struct{}, MaxAnnounced), open: make(chan struct{}, MaxOpen), turn: make(chan struct{}, 1),
	}
}

// Send returns when the last part of m is queued. It fails with an error of package credit or
// outbox, and then tells the receiver to discard the message.
func (s *Sender) Send(ctx context.Context, m wire.Message, needsRoom bool) error {
	if err := acquire(ctx, s.announced); err != nil {
		return err
	}
	defer release(s.announced)
	number, grant := s.enter()
	defer s.leave(number)

	head := m.Head(nil)[wire.HeaderSize:]
	large := wire.Large{
		Number: number, Type: m.Type, Length: uint32(len(head) + len(m.Data)), NeedsRoom: needsRoom,
		Depth: m.Depth, Subject: m.Subject,
	}
	err := s.out.Send(ctx, Wait, wire.Append(nil, wire.TypeLarge, large.Encode()), nil)
	if err != nil {
		return err
	}

	if needsRoom {
		err = s.awaitRoom(ctx, &m, grant)
	}
	if err == nil {
		err = acquire(ctx, s.open)
	}
	if err == nil {
		defer release(s.open) // only after the empty part below, or the receiver counts one too many
		err = s.sendParts(ctx, number, m)
	}
	if err != nil {
		_ = s.out.Send(ctx, Force, partHead(number, 0), nil) // fails only if the link has ended
	}
	return err
}

func (s *Sender) awaitRoom(ctx context.Context, m *wire.Message, grant <-chan struct{}) error {
	for began := time.Now(); ; {
		var stalled <-chan time.Time
		var jammed <-chan struct{}
		if m.Type == wire.TypeRequest {
			jammed = s.jam.Wait()
		} else if m.Type == wire.TypeMessage && m.Subject != wire.TopicSubject {
			stalled = time.After(s.stallTime)
		}

		select {
		case _, waiting := <-grant:
			if !waiting {
				return nil
			}
		case <-stalled:
			return ErrStalled
		case <-jammed:
			if Jammed(began) {
				return ErrDeadlock
			}
		case <-ctx.Done():
			return GaveUp(ctx)
		}
	}
}

func (s *Sender) sendParts(ctx context.Context, number uint32, m wire.Message) error {
	m.SetDeadline(ctx.Deadline()) // again, after the wait for room
	head := m.Head(nil)[wire.HeaderSize:]
	for part := range slices.Chunk(m.Data, partSize) {
		if err := s.sendPart(ctx, append(partHead(number, len(head)+len(part)), head...), part); err != nil {
			return err
		}
		head = nil // only the first part has it
	}
	return nil
}

func (s *Sender) sendPart(ctx context.Context, head, data []byte) error {
	if err := acquire(ctx, s.turn); err != nil {
		return err
	}
	defer release(s.turn)

	for acked := s.acked.Wait(); s.windowFull(); acked = s.acked.Wait() {
		select {
		case <-acked:
		case <-ctx.Done():
			return GaveUp(ctx)
		}
	}

	if err := s.out.Send(ctx, Bulk, head, data); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unacked++
	return nil
}

func (s *Sender) windowFull() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unacked >= s.window
}

// Acked handles an ack frame.
func (s *Sender) Acked() {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.unacked -= partsPerAck
	s.acked.Ring()
}

// Granted handles a grant frame.
func (s *Sender) Granted(g wire.Grant) {
	s.mu.Lock()
	defer s.mu.Unlock()
	switch grant := s.grants[g.Number]; {
	case grant == nil: // its sender has given up
	case g.Granted:
		close(grant)
		delete(s.grants, g.Number)
	case len(grant) == 0:
		grant <- struct{}{}
	}
}

// Idle reports whether the parts that were sent have arrived, as far as acks can tell.
func (s *Sender) Idle() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.unacked < partsPerAck
}

func (s *Sender) enter() (number uint32, grant <-chan struct{}) {
	s.mu.Lock()
	defer s.mu.Unlock()

	// Update the window only while few parts are in flight. Parts lengthen the measured round trip,
	// so a larger window would otherwise lead to an even larger one.
	if s.unacked < partsPerAck {
		s.window = minWindow + int(s.rtt()/partTime)
	}

	s.number++
	s.grants[s.number] = make(chan struct{}, 1)
	return s.number, s.grants[s.number]
}

func (s *Sender) leave(number uint32) {
	s.mu.Lock()
	defer s.mu.Unlock()
	delete(s.grants, number)
}

func partHead(number uint32, size int) []byte {
	return binary.BigEndian.AppendUint32(wire.AppendHeader(nil, wire.TypePart, 4+size), number)
}

func acquire(ctx context.Context, tokens chan struct{}) error {
	select {
	case tokens <- struct{}{}:
		return nil
	case <-ctx.Done():
		return GaveUp(ctx)
	}
}

func release(tokens chan struct{}) { <-tokens }
