package link

import "github.com/libcluster-go/cluster/transport/mesh/internal/wire"

// This file is an optimisation; internal/bench/README.md says what it gains. Messages that arrive
// together share their allocations.

// expected guesses how many frames of a size have arrived, including the current one.
func (r *reader) expected(size int) int { return 1 + r.ahead/(wire.HeaderSize+size) }

// keep copies data out of the borrowed buffer.
func (r *reader) keep(data []byte) (kept []byte) {
	const maxShared = 4 << 10 // a handler that keeps a message keeps this much memory at most
	if len(data) > maxShared/2 || r.ahead == 0 {
		return append([]byte{}, data...)
	}
	if len(data) > len(r.spare) {
		r.spare = make([]byte, min(len(data)+r.ahead, maxShared))
	}
	n := copy(r.spare, data)
	kept, r.spare = r.spare[:n:n], r.spare[n:]
	return kept
}
