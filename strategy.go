package cluster

import (
	"context"
	"log/slog"
	"slices"

	"github.com/libcluster-go/cluster/transport"
)

type (
	// Node names an instance of a service: "host:port" or "name@host:port".
	Node = transport.Node

	// Transport holds the links to other nodes.
	Transport = transport.Transport
)

// A Strategy discovers the nodes of one topology. [Poll] makes one from a
// function.
//
// A strategy may also have a method Validate() error, which [Start] and
// [Supervisor.Apply] call before they run anything, and a method
// Equal(Strategy) bool, which tells Apply whether the strategy has changed.
// Without Equal, strategies are compared with ==; those that can't be compared
// count as changed. That disconnects nobody. A strategy that knows its nodes in
// advance may have a method Nodes() ([]Node, error); the mesh that Start makes then
// advertises the address from which this host reaches them.
type Strategy interface {
	// Run looks for nodes and reports what it finds until ctx is done. It returns
	// once every goroutine that it started has ended. Nil means that there is
	// nothing more to discover, and the last answer stays valid. After an error or
	// a panic, Run is called again after a random backoff of at most 30 s. The
	// supervisor calls Run from a goroutine of its own. A value that serves several
	// topologies is run by all of them at once.
	Run(ctx context.Context, d Discovery) error
}

// Discovery is what a running strategy works with. Tests of a strategy can build
// one themselves.
type Discovery struct {
	// Self returns this node as others reach it now. It can change. Empty means
	// that the transport doesn't know it.
	Self func() Node

	// Logger adds the topology's name to each line.
	Logger *slog.Logger

	// Report passes on an answer. It may be called from any goroutine, never
	// blocks, and does nothing once Run's ctx is done.
	Report func(Answer)
}

// An Answer is everything that a source says at one moment. If a node is in
// several of its lists, Gone beats Nodes, and Nodes beats Keep. This node may be
// listed like any other.
type Answer struct {
	// Nodes are to be linked.
	Nodes []Node

	// Keep are known nodes to leave alone, such as pods that are terminating:
	// they are neither dialled nor disconnected.
	Keep []Node

	// Gone are nodes that are known to have left. They are disconnected
	// immediately. Nodes that merely aren't listed any more are disconnected after
	// the remove grace.
	Gone []Node

	// Partial means that there may be more nodes than those listed, so nothing is
	// missing from this answer.
	Partial bool

	// Skipped are broken records that were ignored. They are logged, and the rest
	// of the answer counts as complete.
	Skipped []error

	// Err means that the source, or a part of it, could not be asked. Nodes are
	// linked as usual, and nothing counts as missing.
	Err error
}

// isEmpty reports whether the answer names no node other than self.
func (a Answer) isEmpty(self Node) bool {
	for _, n := range slices.Concat(a.Nodes, a.Keep, a.Gone) {
		if c, err := transport.ParseNode(string(n)); err != nil || c.Addr() != self.Addr() {
			return false
		}
	}
	return true
}
