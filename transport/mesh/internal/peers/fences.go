package peers

import (
	"slices"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// fenceTimeout is how long a fence is kept at least. That outlasts the handshakes that it fences off.
const fenceTimeout = 10 * time.Minute

// A fence makes the handshakes with lower numbers stale. The mesh's admit.go explains the numbers.
type fence struct {
	number uint64
	made   time.Time
}

// FenceInstance fences off the handshakes with the instance of h that have a lower number.
func (t *Table) FenceInstance(h *wire.Hello, number uint64) {
	t.fences[h.Instance.String()] = fence{number, time.Now()}
}

// FenceAddrs fences off the handshakes with any address of h that have a lower number.
func (t *Table) FenceAddrs(h *wire.Hello, number uint64) {
	for _, addr := range h.Addrs {
		t.fences[addr] = fence{number, time.Now()}
	}
}

// Fenced reports whether the handshake with h that has this number is stale.
func (t *Table) Fenced(h *wire.Hello, number uint64) bool {
	fenced := func(key string) bool { return number < t.fences[key].number }
	return fenced(h.Instance.String()) || slices.ContainsFunc(h.Addrs, fenced)
}
