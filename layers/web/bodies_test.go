package web

import (
	"io"
	"slices"
	"testing"
)

// A messageReader returns messages of the given sizes, and never two in one Read.
type messageReader struct {
	sizes      []int
	reads      int
	idleBuffer int // the size of the buffer that would wait for a further message
}

func (r *messageReader) Read(p []byte) (int, error) {
	if len(r.sizes) == 0 {
		r.idleBuffer = len(p)
		return 0, io.EOF
	}
	r.reads++
	n := min(len(p), r.sizes[0])
	if r.sizes[0] -= n; r.sizes[0] == 0 {
		r.sizes = r.sizes[1:]
	}
	return n, nil
}

func TestIdleSocketKeepsOnlyASmallBuffer(t *testing.T) {
	for name, sizes := range map[string][]int{
		"one large message":            {20_000},
		"one very large message":       {510_000},
		"many small, then a large one": append(slices.Repeat([]int{2000}, 1000), 20_000),
		"many large, then a small one": append(slices.Repeat([]int{20_000}, 1000), 100),
	} {
		r := &messageReader{sizes: sizes}
		if new(buffers).copy(io.Discard, r); r.idleBuffer != 1<<10 {
			t.Errorf("%s: the idle socket keeps %d bytes; want 1 KiB", name, r.idleBuffer)
		}
	}
}

func TestSteadyLargeMessagesTakeOneReadEach(t *testing.T) {
	r := &messageReader{sizes: slices.Repeat([]int{16 << 10}, 1000)}
	if new(buffers).copy(io.Discard, r); r.reads > 1050 {
		t.Errorf("1000 messages took %d reads; want at most 1050", r.reads)
	}
}
