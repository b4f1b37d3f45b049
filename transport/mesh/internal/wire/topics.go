package wire

import (
	"encoding/binary"
	"hash/crc32"
	"math"
	"time"
)

// TopicSubject is the subject of the messages that carry publications.
const TopicSubject = "$pubsub"

// AppendPublication appends a publication's topic and data, encoded as the body of a message to TopicSubject.
func AppendPublication(b []byte, topic string, data []byte) []byte {
	return append(appendName(b, topic), data...)
}

// AgeSize is how many bytes WithAge adds to a publication.
const AgeSize = 1 + 8

// WithAge returns a copy of an encoded publication, with a prefix that says how old the publication is at least. The
// prefix begins with a zero, which is never the length of a topic.
func WithAge(publication []byte, age time.Duration) []byte {
	b := make([]byte, 1, AgeSize+len(publication))
	b = binary.BigEndian.AppendUint64(b, uint64(age))
	return append(b, publication...)
}

// DecodePublication splits the body of a message to TopicSubject. age is zero unless the publication was held.
func DecodePublication(b []byte) (topic, data []byte, age time.Duration, ok bool) {
	if len(b) > AgeSize && b[0] == 0 {
		age = time.Duration(min(binary.BigEndian.Uint64(b[1:]), math.MaxInt64))
		b = b[AgeSize:]
	}
	if len(b) == 0 || b[0] == 0 || len(b) <= int(b[0]) {
		return nil, nil, 0, false
	}

	end := 1 + int(b[0])
	return b[1:end], b[end:], age, true
}

// A TopicHash stands for a topic in an Interest. If two topics have the same hash, a node just gets both.
type TopicHash uint32

// HashTopic returns the CRC-32 of a topic.
func HashTopic(topic []byte) TopicHash { return TopicHash(crc32.ChecksumIEEE(topic)) }

// An Interest changes the set of topics that its sender subscribes to.
type Interest struct {
	// Answer is true if the frame answers a query.
	Answer bool
	// More is true if further changes may be waiting. The sender sends them only when it gets another query.
	More bool
	// Added and Removed are applied in this order. Each has at most 65,535 hashes.
	Added, Removed []TopicHash
}

// Encode returns the payload.
func (i Interest) Encode() []byte {
	b := appendBool(appendBool(nil, i.Answer), i.More)
	return appendHashes(appendHashes(b, i.Added), i.Removed)
}

// DecodeInterest decodes a payload. It ignores fields that a later version appends.
func DecodeInterest(payload []byte) (Interest, error) {
	d := decoder{rest: payload}
	i := Interest{Answer: d.bool(), More: d.bool(), Added: d.hashes(), Removed: d.hashes()}
	return i, d.err
}

func appendHashes(b []byte, hashes []TopicHash) []byte {
	b = binary.BigEndian.AppendUint16(b, uint16(len(hashes)))
	for _, hash := range hashes {
		b = binary.BigEndian.AppendUint32(b, uint32(hash))
	}
	return b
}

func (d *decoder) hashes() (hashes []TopicHash) {
	for n := d.uint16(); n > 0 && d.err == nil; n-- {
		hashes = append(hashes, TopicHash(d.uint32()))
	}
	return hashes
}

// A Gap says that its receiver hasn't got all of its sender's publications.
type Gap struct {
	// Age is how old the missed publications are at least. A receiver that has joined since then ignores the gap.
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
