package wire

import (
	"encoding/binary"
	"math"
	"time"
)

// TopicSubject is the subject of the messages that carry publications.
const TopicSubject = "$pubsub"

// SetPublication makes m a publication, and returns its whole frame, which it encodes into buf.
func (m *Message) SetPublication(buf []byte, topic string, h Header, data []byte) (frame []byte) {
	*m = Message{Type: TypeMessage, Subject: TopicSubject, Header: h}
	head := m.Head(buf)
	frame = append(appendName(head, topic), data...)
	binary.BigEndian.PutUint32(frame[2:], uint32(len(frame)-HeaderSize))
	m.Data = frame[len(head):]
	return frame
}

// DecodePublication splits the data of a message to TopicSubject.
func DecodePublication(b []byte) (topic, data []byte, ok bool) {
	if len(b) == 0 || b[0] == 0 || len(b) <= int(b[0]) {
		return nil, nil, false
	}
	end := 1 + int(b[0])
	return b[1:end], b[end:], true
}

// A Gap says that its receiver hasn't got all of its sender's publications.
type Gap struct {
	// Age is a time for which the receiver has certainly missed none.
	Age time.Duration
}

// Encode returns the payload.
func (g Gap) Encode() []byte { return binary.BigEndian.AppendUint64(nil, uint64(g.Age)) }

// DecodeGap decodes a payload. It ignores fields that a later version appends.
func DecodeGap(payload []byte) (Gap, error) {
	d := decoder{rest: payload}
	g := Gap{Age: time.Duration(min(d.uint64(), math.MaxInt64))}
	return g, d.err
}
