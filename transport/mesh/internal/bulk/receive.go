package bulk

import (
	"cmp"
	"encoding/binary"
	"sync/atomic"

	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// A Budget limits the bytes of large messages that a node holds for all peers together.
type Budget struct {
	Limit int
	Used  atomic.Int64
}

// Give returns the bytes that a message held.
func (b *Budget) Give(n int) { b.Used.Add(-int64(n)) }

// A Receiver joins the parts that arrive on one link. Only one goroutine may use it.
type Receiver struct {
	Budget  *Budget
	MaxData int    // longer messages are refused
	Ack     func() // sends an ack frame

	open  map[uint32]*Message
	parts uint
}

// A Message is one that arrives in parts.
type Message struct {
	wire.Large
	Refused wire.Status // why it wasn't kept, or StatusOK
	Payload []byte      // of a refused message, only enough to decode its ID
	Held    int         // bytes of the budget, which the taker of the message gives back

	arrived int
}

// Begin handles the payload of a large frame.
func (r *Receiver) Begin(payload []byte) error {
	large, err := wire.DecodeLarge(payload)
	if err != nil || r.open[large.Number] != nil || len(r.open) >= MaxOpen {
		return cmp.Or(err, wire.Malformed("large message %d is open already, or too many others are", large.Number))
	}
	m := &Message{Large: large}
	switch length := int(large.Length); {
	case length > wire.MaxHead+r.MaxData:
		m.Refused = wire.StatusTooLarge
	case r.Budget.Used.Add(int64(length)) <= int64(r.Budget.Limit):
		m.Held = length
	default:
		r.Budget.Give(length)
		m.Refused = wire.StatusOverloaded
	}
	m.Payload = make([]byte, max(m.Held, wire.MaxHead))
	if r.open == nil {
		r.open = map[uint32]*Message{}
	}
	r.open[large.Number] = m
	return nil
}

// Part handles the payload of a part frame. It returns the message if that is complete.
func (r *Receiver) Part(payload []byte) (*Message, error) {
	number, data := binary.BigEndian.Uint32(payload), payload[4:]
	m := r.open[number]
	switch {
	case m == nil || m.arrived+len(data) > int(m.Length):
		return nil, wire.Malformed("a part that large message %d didn't announce", number)
	case len(data) == 0: // the sender has given up
		r.Budget.Give(m.Held)
		delete(r.open, number)
		return nil, nil
	}
	if r.parts++; r.parts%partsPerAck == 0 {
		r.Ack()
	}
	copy(m.Payload[min(m.arrived, len(m.Payload)):], data)
	if m.arrived += len(data); m.arrived < int(m.Length) {
		return nil, nil
	}
	delete(r.open, number)
	return m, nil
}

// Close drops the unfinished messages. It may be called once.
func (r *Receiver) Close() {
	for _, m := range r.open {
		r.Budget.Give(m.Held)
	}
}
