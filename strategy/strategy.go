// Package strategy defines how nodes are discovered. A [Strategy] asks a source, such as DNS
// or the Kubernetes API, and reports each [Answer]. It never touches a connection.
//
// The packages below this one are the strategies that come with the library. To write your
// own, pass a function to [Poll], or implement Strategy and run the suite of package
// strategy/strategytest against it. [Validator], [Equaler] and [Lister] are optional; a line
// such as
//
//	var _ strategy.Validator = MyStrategy{}
//
// makes the compiler check the signature.
package strategy

import (
	"context"
	"log/slog"

	"github.com/libcluster-go/cluster/transport"
)

// Node names an instance of a service: "host:port" or "name@host:port".
type Node = transport.Node

// A Strategy discovers the nodes of one topology.
type Strategy interface {
	// Run looks for nodes and reports what it finds until ctx is done. It returns
	// once every goroutine that it started has ended. Nil means that there is
	// nothing more to discover, and the last answer stays valid. After an error or
	// a panic, Run is called again after a random backoff of at most 30 s. The
	// supervisor calls Run from a goroutine of its own. A value that serves several
	// topologies is run by all of them at once.
	Run(ctx context.Context, d Discovery) error
}

// A Validator is a [Strategy] that can check its settings.
type Validator interface {
	// Validate is called before anything runs. Its error should name each wrong
	// setting, its value, and what would be right.
	Validate() error
}

// An Equaler is a [Strategy] that can tell whether its settings have changed. Other
// strategies are compared with ==, and count as changed if they can't be compared. A changed
// strategy is restarted, which disconnects no node.
//
// The supervisor copies an Equaler, including its exported slices and maps, so the caller
// may load a new configuration into the same variables.
type Equaler interface {
	// Equal reports whether next has the same settings as this running strategy.
	Equal(next Strategy) bool
}

// A Lister is a [Strategy] that knows its nodes in advance. The mesh that cluster.Start makes
// advertises the address from which this host reaches them.
type Lister interface {
	// Nodes is called before Run, and must not block.
	Nodes() ([]Node, error)
}

// Discovery connects a running strategy with its caller. Tests of a strategy can build
// one themselves.
type Discovery struct {
	// Self returns this node as others reach it now. It can change. Empty means
	// that the transport doesn't know it.
	Self func() Node

	// Observer is true if the caller only wants the list, as with cluster.Watch. Self
	// is empty then, and the strategy must not register or announce anything.
	Observer bool

	// Logger adds the topology's name to each line.
	Logger *slog.Logger

	// Report passes on an answer. It may be called from any goroutine, never
	// blocks, and does nothing once Run's ctx is done.
	Report func(Answer)
}

// An Answer is everything that a source says at one moment. The zero value removes no node.
// If a node is in several of its lists, Gone overrides Nodes, and Nodes overrides Keep. This
// node may be listed like any other. A node that can't be parsed makes the answer a failure.
type Answer struct {
	// Nodes are to be linked.
	Nodes []Node

	// Keep are known nodes to leave alone, such as pods that are terminating:
	// they are neither dialled nor disconnected.
	Keep []Node

	// Gone are nodes that are known to have left. They are disconnected
	// immediately.
	Gone []Node

	// Complete means that the answer lists every node, so nodes that it no longer
	// lists are disconnected after the remove grace. Otherwise the answer is partial:
	// its nodes are hints, and unlisted nodes are not removed. Complete is ignored if
	// Provisional or Err is set.
	Complete bool

	// Provisional means that the real answer is still to come, as with the first
	// results of a slow lookup. Nodes are dialled, but the source doesn't count as
	// having answered.
	Provisional bool

	// Skipped are broken records that were ignored. They are logged, and their nodes
	// count as not listed. If no other node is left, the answer is a failure.
	Skipped []error

	// Err means that the source, or a part of it, could not be asked. Nodes are
	// linked as usual, and nothing counts as missing.
	Err error
}
