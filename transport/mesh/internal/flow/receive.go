package flow

import (
	"encoding/binary"

	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// A Receiver joins the parts that arrive on one link. Only one goroutine may use it.
type Receiver struct {
	Budget  *Budget
	Limits  wire.Limits                       // of this node
	Control func(t wire.Type, payload []byte) // sends a frame without waiting, from any goroutine

	announced map[uint32]*Message
	open      int // announced messages of which a part has arrived
	parts     uint
}

// A Message is a large message that arrives in parts.
type Message struct {
	wire.Large
	Payload []byte
	Room    *Room // the caller of Part releases it
}

// Begin handles the payload of a large frame.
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
	case length > r.Limits.MaxWindow && !large.NeedsRoom:
		return wire.Malformed("a message of %d bytes that asks for no room", length)
	}

	m := &Message{Large: large}
	if large.NeedsRoom {
		m.Room = r.Budget.reserve(large.Key(), length, func(granted bool) {
			r.Control(wire.TypeGrant, wire.Grant{Number: large.Number, Granted: granted}.Encode())
		})
	}

	if r.announced == nil {
		r.announced = map[uint32]*Message{}
	}
	r.announced[large.Number] = m
	return nil
}

// Part handles the payload of a part frame. It returns the message if that is complete.
func (r *Receiver) Part(payload []byte) (*Message, error) {
	number, data := binary.BigEndian.Uint32(payload), payload[4:]
	m := r.announced[number]
	switch {
	case m == nil || len(m.Payload)+len(data) > int(m.Length):
		return nil, wire.Malformed("a part that large message %d didn't announce", number)
	case len(data) == 0: // the sender has given up
		m.Room.Release()
		r.forget(m)
		return nil, nil
	case m.Payload == nil && r.open == MaxOpen:
		return nil, wire.Malformed("parts of more than %d messages at once", MaxOpen)
	}
	if err := m.Room.fill(); err != nil {
		return nil, err
	}

	r.parts++
	if r.parts%partsPerAck == 0 {
		r.Control(wire.TypeAck, nil)
	}

	if m.Payload == nil {
		m.Payload = make([]byte, 0, m.Length)
		r.open++
	}
	m.Payload = append(m.Payload, data...)
	if len(m.Payload) < int(m.Length) {
		return nil, nil
	}
	r.forget(m)
	return m, nil
}

func (r *Receiver) forget(m *Message) {
	delete(r.announced, m.Number)
	if m.Payload != nil {
		r.open--
	}
}

// Close drops the unfinished messages. It may be called once.
func (r *Receiver) Close() {
	for _, m := range r.announced {
		m.Room.Release()
	}
}
