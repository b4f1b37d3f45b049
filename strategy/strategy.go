// Package strategy defines how nodes are discovered. A [Strategy] asks a source, such as DNS
// or the Kubernetes API, and reports each [Answer]. It never touches a connection.
//
// The packages below this one are the strategies that come with the library. To write your
// own, pass a function to cluster.Poll, or implement Strategy and run the suite of package
// strategy/strategytest against it. [Validator] and [Lister] are optional; a line
// such as
//
//	var _ strategy.Validator = MyStrategy{}
//
// makes the compiler check the signature.
package strategy

import (
	"context"
	"log/slog"
	"time"

	"github.com/libcluster-go/cluster/transport"
)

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

// A Lister is a [Strategy] that knows its nodes in advance. The mesh that cluster.Start makes
// advertises the address from which this host reaches them.
type Lister interface {
	// Nodes is called before Run, and must not block.
	Nodes() ([]transport.Node, error)
}

// Discovery connects a running strategy with its caller. Tests of a strategy can build
// one themselves.
type Discovery struct {
	// Self returns this node as others reach it now. It can change. Empty means
	// that the transport doesn't know it.
	Self func() transport.Node

	// Observer is true if the caller only wants the list, as with cluster.Watch. Self
	// is empty then, and the strategy must not register or announce anything.
	Observer bool

	// Logger adds the topology's name to each line.
	Logger *slog.Logger

	// Report passes on an answer. It may be called from any goroutine, never
	// blocks, and does nothing once Run's ctx is done.
	Report func(Answer)
}

// An Answer is everything that a source says at one moment. The zero value drops no node. If a node
// is in both lists, Nodes overrides Unready. This node may be listed like any other. A node that can't
// be parsed makes the answer a failure.
//
// On the mesh and on memberlist, a node without a port has the port 4370. The three functions and cluster.Watch
// have no default port, so there it can't be parsed.
type Answer struct {
	// Nodes are to be linked.
	Nodes []transport.Node

	// Unready are nodes that exist but take no requests, such as pods that are terminating. They count
	// as listed, but on a mesh they are dialled only while this node joins, or if peers are linked with
	// them. A topology's own Connect and Disconnect aren't called for them, and cluster.Watch leaves them
	// out.
	Unready []transport.Node

	// Complete means that the answer lists every node. A node that such answers no longer list is dropped
	// after the time of cluster.WithRemoveGrace; "Removal" in DESIGN.md says what follows. Otherwise the
	// answer is partial: its nodes are hints, and no node is dropped. So a list of seeds should be partial.
	// Complete is ignored if Provisional or Err is set.
	Complete bool

	// HidesUnready means that the source may hide nodes that aren't ready, as DNS and most service
	// catalogues do. Such an answer removes no node from a mesh: a removed node isn't ready, so it
	// could never be listed again.
	HidesUnready bool

	// Asked is when the lookup began. [Poller] sets it. Zero means that the strategy watches its source, so
	// the answer is always current.
	Asked time.Time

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
