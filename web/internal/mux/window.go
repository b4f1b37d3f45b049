package mux

import (
	"errors"
	"sync"
)

// A substream's window is how much unread data it may hold. yamux doubles the window while the reader keeps up,
// which a distant peer needs for speed. But a fast reader may stall later, so the growth has one limit per node.
const (
	minWindow = 256 << 10
	maxWindow = 4 << 20
	maxGrowth = 64 << 20

	// maxRead limits one Read. Each time yamux 5.1.0 doubles a window, it forgets to grant what has been read since
	// its last grant. The sender keeps enough credit if the doublings times maxRead are at most half of minWindow.
	maxRead = 32 << 10
)

var errNoBudget = errors.New("the windows have reached their limit")

// A windowBudget counts by how many bytes the receive windows of all substreams have grown, to limit the node's memory.
type windowBudget struct {
	mu    sync.Mutex // guards grown, and the fields of each window that uses this budget
	grown int
}

// A window accounts for the memory of one substream's receive window. It implements yamux.MemoryManager.
type window struct {
	budget *windowBudget
	done   func()

	size     int
	released bool
}

// ReserveMemory lets the receive window grow by n bytes, unless the node's budget is used up. The first call, for a new
// stream, always succeeds.
func (w *window) ReserveMemory(n int, _ uint8) error {
	w.budget.mu.Lock()
	defer w.budget.mu.Unlock()
	if w.size > 0 {
		if w.released || w.budget.grown+n > maxGrowth {
			return errNoBudget
		}
		w.budget.grown += n
	}
	w.size += n
	return nil
}

// ReleaseMemory is never called, because windows don't shrink.
func (*window) ReleaseMemory(int) {}

// Done is called when the stream has ended in both directions. It may still hold unread data.
func (w *window) Done() { w.done() }

func (w *window) release() {
	w.budget.mu.Lock()
	defer w.budget.mu.Unlock()
	if !w.released {
		w.budget.grown -= w.size - minWindow
	}
	w.released = true
}
