//go:build linux

package node

import (
	"testing"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/internal/test/e2e/hosts"
	"github.com/libcluster-go/cluster/internal/test/e2e/process"
)

// A Process is a node on one of the hosts.
type Process struct {
	*process.Process[Report]
	Node cluster.Node
}

// Start starts a node on a host. env adds environment variables, as in [process.Start].
func Start(tb testing.TB, h *hosts.Host, cfg Config, env ...string) *Process {
	tb.Helper()
	return &Process{process.Start[Report](tb, h, cfg.Bind, cfg, env...), cluster.Node(cfg.Bind)}
}
