package testutil

import (
	"strings"
	"sync"
)

// Has checks a log or an error without depending on its wording.
// It reports whether text contains the parts of want in their order. The parts are separated by
// " … ", and should be values or names of settings, as in "Port … 65536 … 65535".
func Has(text, want string) bool {
	for part := range strings.SplitSeq(want, " … ") {
		_, rest, found := strings.Cut(text, part)
		if !found {
			return false
		}
		text = rest
	}
	return true
}

// A Buffer is a log that may be read while it is written. The zero value is empty.
type Buffer struct {
	mu   sync.Mutex
	text strings.Builder
}

// Write appends p, and never fails.
func (b *Buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

// String returns what has been written so far.
func (b *Buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}
