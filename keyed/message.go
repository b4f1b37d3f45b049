package keyed

import (
	"encoding/binary"
	"errors"
	"fmt"

	"github.com/libcluster-go/cluster/transport/mesh"
)

// This file is the wire format; see "Values" in SPEC.md of package mesh.

const (
	maxName = 128  // bytes of a map's name
	maxKey  = 1024 // bytes of a key

	errAgain = mesh.ErrorCode("$again")  // the failure is temporary
	errNoMap = mesh.ErrorCode("$no_map") // the member has no map of that name
)

// subjectOf keeps caches apart from other maps. Otherwise, in the rollout that adds Save, an old node would start a
// value from zero, and a new node would save that.
func subjectOf(name string, cache bool) string {
	if cache {
		return "$keyed-cache/" + name
	}
	return "$keyed/" + name
}

// The operations. protocol.go explains want, get and drop, peers.go list, and handover.go take.
const (
	opList = iota + 1
	opWant
	opGet
	opDrop
	opTake
)

// A message is a request or a reply. Each operation uses only some of the fields.
type message struct {
	Op       uint64 // zero in a reply
	From, To string // instances
	View     uint64 // the sender's digest of the members
	Key      string

	Time    uint64 // of the sender's claim
	CopyID  uint64
	Changes uint64
	Data    string // a copy, or the hashes of a list

	Rank string // the identity by which the sender is ranked
	Uses uint64 // see peer.ourUses
}

var errTruncated = errors.New("the message is truncated")

// fields returns the fields in their order on the wire.
func (q *message) fields() ([6]*uint64, [5]*string) {
	return [...]*uint64{&q.Op, &q.View, &q.Time, &q.CopyID, &q.Changes, &q.Uses},
		[...]*string{&q.From, &q.To, &q.Rank, &q.Key, &q.Data}
}

func encodeMessage(q message) []byte {
	b := make([]byte, 0, 160+len(q.Key)+len(q.Data))
	numbers, texts := q.fields()
	for _, n := range numbers {
		b = binary.BigEndian.AppendUint64(b, *n)
	}
	for _, s := range texts {
		b = binary.BigEndian.AppendUint32(b, uint32(len(*s)))
		b = append(b, *s...)
	}
	return b
}

// decodeMessage ignores bytes after the last field, so that later releases can add fields.
func decodeMessage(b []byte) (message, error) {
	var q message
	numbers, texts := q.fields()
	for _, n := range numbers {
		if len(b) < 8 {
			return message{}, errTruncated
		}
		*n, b = binary.BigEndian.Uint64(b), b[8:]
	}

	for _, s := range texts {
		if len(b) < 4 {
			return message{}, errTruncated
		}
		size, rest := binary.BigEndian.Uint32(b), b[4:]
		if uint64(size) > uint64(len(rest)) {
			return message{}, errTruncated
		}
		*s, b = string(rest[:size]), rest[size:]
	}
	return q, checkKey(q.Key)
}

func checkKey(key string) error {
	if len(key) > maxKey {
		return fmt.Errorf("the key has %d bytes; want at most %d", len(key), maxKey)
	}
	return nil
}

func encodeHashes(hashes []uint64) string {
	b := make([]byte, 0, 8*len(hashes))
	for _, hash := range hashes {
		b = binary.BigEndian.AppendUint64(b, hash)
	}
	return string(b)
}

func decodeHashes(data string) map[uint64]bool {
	hashes := make(map[uint64]bool, len(data)/8)
	for b := []byte(data); len(b) >= 8; b = b[8:] {
		hashes[binary.BigEndian.Uint64(b)] = true
	}
	return hashes
}
