package mesh

import (
	"context"

	"github.com/libcluster-go/cluster/internal/linkapi"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// isOtherServiceAt reports whether a dial of an address that may have been reused has reached neither the service that
// had the address nor this node's own. See [linkapi.Params].
func (m *Mesh) isOtherServiceAt(ctx context.Context, peer *wire.Hello) bool {
	params := linkapi.ParamsOf(ctx)
	isPredecessor := params.Service != 0 && linkapi.SameService(params.Service, peer.Service)
	return params.MayBeReused && !isPredecessor && !linkapi.SameService(m.self.Load().Service, peer.Service)
}

// IsOtherService reports whether a peer runs another program, or one with other discovery settings. It's false if the
// peer isn't connected or doesn't say, and if only a token may differ.
func (m *control) IsOtherService(instance string) bool {
	id, _ := wire.ParseInstance(instance)
	m.mu.Lock()
	defer m.mu.Unlock()
	p := m.peers.ByID[id]
	return p != nil && !linkapi.SameService(m.self.Load().Service&^linkapi.VolatileBits, p.Service)
}
