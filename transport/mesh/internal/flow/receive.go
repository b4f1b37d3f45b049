package flow

import (
	"encoding/binary"
	"io"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// A Receiver reassembles the large messages that arrive in parts on one link. One goroutine may call Tick, and one
// other the remaining methods.
type Receiver struct {
	Budget  *Budget
	Limits  wire.Limits                       // the limits that this node has announced to its peers
	Control func(t wire.Type, payload []byte) // sends a frame without waiting, from any goroutine

	announced map[uint32]*Message
	open      int // how many large messages without reserved memory have partly arrived
	coming    int // how many messages of this link have reserved memory but haven't arrived; Budget.mu guards it

	filled atomic.Bool   // true if bytes of a message with reserved memory have arrived since the last Tick
	unused time.Duration // how long memory has been reserved for the peer without any bytes arriving for it
}

// A Message is a large message that arrives in parts.
type Message struct {
	wire.Large
	Payload     []byte
	Reservation *Reservation // the message's memory in the budget, or nil; the caller of Part releases it
}

// Begin handles the payload of a large frame, which announces a message that follows in parts.
func (r *Receiver) Begin(payload []byte) error {
	large, err := wire.DecodeLarge(payload)
	length := int(large.Length)
	switch {
	case err != nil:
		return err
	case r.announced[large.Number] != nil || len(r.announced) >= MaxAnnounced:
		return wire.Malformed("large message %d is announced already, or too many others are", large.Number)
	case length > wire.MaxHead+r.Limits.MaxMessage:
		return wire.Malformed("a message of %d bytes; want at most %d", length, r.Limits.MaxMessage)
	case length > r.Limits.MaxWindow && !large.NeedsReservation:
		return wire.Malformed("a message of %d bytes that asks for no reservation", length)
	}

	m := &Message{Large: large}
	if large.NeedsReservation {
		m.Reservation = &Reservation{from: r, number: large.Number, key: large.Key(), size: length}
		r.Budget.reserve(m.Reservation)
	}

	if r.announced == nil {
		r.announced = map[uint32]*Message{}
	}
	r.announced[large.Number] = m
	return nil
}

// Part reads one part of a large message: a frame's payload of the given length. It returns the message once that is
// complete.
func (r *Receiver) Part(conn io.Reader, length int) (*Message, error) {
	number := make([]byte, 4)
	if _, err := io.ReadFull(conn, number); err != nil {
		return nil, err
	}

	m, size := r.announced[binary.BigEndian.Uint32(number)], length-len(number)
	switch {
	case m == nil || len(m.Payload)+size > int(m.Length):
		return nil, wire.Malformed("a part that large message %d didn't announce", binary.BigEndian.Uint32(number))
	case size == 0: // the sender has given up
		m.Reservation.Release()
		r.forget(m)
		return nil, nil
	case m.Payload == nil:
		if err := r.allocate(m); err != nil {
			return nil, err
		}
	}

	if err := r.fill(m, conn, size); err != nil {
		return nil, err
	}
	r.Control(wire.TypeAck, nil)
	if len(m.Payload) < int(m.Length) {
		return nil, nil
	}

	if m.NeedsReservation {
		m.Reservation.arrived()
	}
	r.forget(m)
	return m, nil
}

// allocate makes the payload of a message whose first part is arriving.
func (r *Receiver) allocate(m *Message) error {
	switch {
	case m.NeedsReservation && !m.Reservation.isGranted():
		return wire.Malformed("a part before its grant")
	case !m.NeedsReservation && r.open == MaxOpen:
		return wire.Malformed("parts of more than %d messages without a reservation at once", MaxOpen)
	case !m.NeedsReservation:
		r.open++
	}
	m.Payload = make([]byte, 0, m.Length)
	return nil
}

// fill appends size bytes to a message. Each read counts as progress, so a path may be very slow.
func (r *Receiver) fill(m *Message, conn io.Reader, size int) error {
	for end := len(m.Payload) + size; len(m.Payload) < end; {
		n, err := io.ReadAtLeast(conn, m.Payload[len(m.Payload):end], 1)
		if err != nil {
			return err
		}
		m.Payload = m.Payload[:len(m.Payload)+n]
		if m.NeedsReservation {
			r.filled.Store(true)
		}
	}
	return nil
}

func (r *Receiver) forget(m *Message) {
	delete(r.announced, m.Number)
	if m.Payload != nil && !m.NeedsReservation {
		r.open--
	}
}

// Tick records that interval has passed. It returns for how long the peer has sent nothing into the memory reserved for
// its large messages, or zero if no other link waits for memory.
func (r *Receiver) Tick(interval time.Duration) (unused time.Duration) {
	holds, othersWait := r.Budget.awaited(r)
	r.unused += interval
	if r.filled.Swap(false) || !holds {
		r.unused = 0
	}

	if !othersWait {
		return 0
	}
	return r.unused
}

// Close drops the unfinished messages. It may be called once.
func (r *Receiver) Close() {
	for _, m := range r.announced {
		m.Reservation.Release()
	}
	r.announced = nil
}
