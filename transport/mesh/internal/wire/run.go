package wire

import (
	"bytes"
	"encoding/binary"
)

// This file is an optimization. Messages to one subject that arrive together are copied and queued
// together, which also wakes their handler's goroutine only once.

// maxShared is how many messages share one allocation. It limits the memory that a handler keeps
// alive by keeping one message.
const maxShared = 32

// A Run is a batch of consecutive message frames with the same subject and without headers. They are queued together,
// for speed.
type Run struct {
	Count  int      // how many messages the run holds
	Size   int      // the total size of the messages' frames, in bytes
	chunks [][]byte // the frames, in allocations of at most maxShared whole frames each
}

// headSize returns the size of a message frame without headers and data, given the length of its subject.
func headSize(subject int) int { return HeaderSize + 1 + subject + 2 }

// CopyRun copies the complete messages to a subject from the front of b.
func CopyRun(b []byte, subject string, maxData int) (r Run) {
	for {
		count, size := measureChunk(b[r.Size:], subject, maxData)
		if count == 0 {
			return r
		}
		r.chunks = append(r.chunks, bytes.Clone(b[r.Size:r.Size+size]))
		r.Count, r.Size = r.Count+count, r.Size+size
	}
}

// measureChunk returns the number and the size of up to maxShared messages at the front of b.
func measureChunk(b []byte, subject string, maxData int) (count, size int) {
	rest, head := b, headSize(len(subject))
	for ; count < maxShared && len(rest) >= head && Type(rest[0]) == TypeMessage; count++ {
		frame := HeaderSize + int(min(binary.BigEndian.Uint32(rest[2:]), MaxFrame))
		complete := frame >= head && frame <= min(len(rest), head+maxData)
		if !complete || int(rest[HeaderSize]) != len(subject) || string(rest[HeaderSize+1:head-2]) != subject {
			break
		}
		if binary.BigEndian.Uint16(rest[head-2:]) != 0 { // the message has headers
			break
		}
		rest = rest[frame:]
	}
	return count, len(b) - len(rest)
}

// Cost returns the flow-control credit that the messages need together.
func (r *Run) Cost(subject string) int {
	data := r.Size - r.Count*headSize(len(subject))
	return data + r.Count*Overhead
}

// Next removes the first message and returns its data.
func (r *Run) Next() []byte {
	if len(r.chunks[0]) == 0 {
		r.chunks = r.chunks[1:]
	}

	frames := r.chunks[0]
	size := HeaderSize + int(binary.BigEndian.Uint32(frames[2:]))
	r.chunks[0], r.Count, r.Size = frames[size:], r.Count-1, r.Size-size
	return frames[headSize(int(frames[HeaderSize])):size:size]
}
