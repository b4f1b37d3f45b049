package mesh

import (
	"context"
	"errors"
	"fmt"
	"log/slog"

	"github.com/libcluster-go/cluster/transport/mesh/internal/view"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// ErrNoMesh is the error of an [Absent] mesh. It wraps [errors.ErrUnsupported].
var ErrNoMesh = fmt.Errorf("mesh: this node's transport is not a mesh; send through that transport, "+
	"or use package meshtest in tests: %w", errors.ErrUnsupported)

// Absent returns what cluster.Supervisor.Mesh returns if there is no mesh. It has an empty Self,
// no peers and no goroutines. Sending, handling, dialling and listening fail with [ErrNoMesh].
func Absent() *Mesh {
	m := newMesh(network{}, Config{MaxMessage: wire.MaxData, Logger: slog.New(slog.DiscardHandler)})
	m.self.Store(&wire.Hello{})
	m.view = view.New(wire.Instance{}, false)

	m.stop(ErrNoMesh)
	m.noLoopback = true
	m.streams.Close(ErrNoMesh)
	m.topics.Close(ErrNoMesh)
	m.events.Close()
	return m
}

func (m *Mesh) absent() bool { return errors.Is(context.Cause(m.ctx), ErrNoMesh) }
