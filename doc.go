// Package cluster makes the instances of a service find each other, connect, and
// stay connected.
//
//	hosts := static.Strategy{Hosts: []string{"10.0.0.1", "10.0.0.2", "10.0.0.3"}}
//	sup, err := cluster.Start(ctx, []cluster.Topology{{Name: "web", Strategy: hosts}})
//
// A [Topology] is a set of nodes that belong together. Its [Strategy] discovers them.
// The [Supervisor] links them through a [Transport]: the encrypted TCP mesh of package
// transport/mesh by default, or three functions of your own.
//
// A failure never disconnects a node, and a node that is wanted is dialled forever. The
// tests named TestRule state everything that always holds.
//
// # How a missing node gets disconnected
//
// The strategy reports a complete [Answer] that doesn't list the node, and runner.report
// passes it to desired.update, which starts the remove grace. A failure stops the grace,
// and the next complete answer starts it from the beginning. When it is over,
// desired.expire drops the node; [Answer.Gone] does so immediately. If another topology on
// the transport still lists the node, members.want ignores that. Otherwise it marks the
// node's instance as dropped: members.report ignores what peers say about it, and
// members.disconnect has the reconciler call Disconnect. There is one exception: the link
// stays while a wanted host name may stand for the node, that is, until the name has been
// resolved once since the link came up.
//
// # How a lost link gets redialled
//
// The transport sends a token on its Changed channel. reconciler.step asks for the current
// links, and members.observe compares them with the previous ones. The node is due
// immediately, or after a backoff if the link lived for less than a second. members.dial
// finds the nodes that are due, and the reconciler calls Connect for each on a goroutine
// of its own. After a failure, members.connectEnded sets a backoff of up to 100 ms, which
// doubles up to 30 s, or up to 2 s while peers report the node. The backoff ends early
// when a peer reports that the node is back, or when an unlisted node links with this one.
//
// # Concurrency
//
// All functions and methods may be called from any goroutine, including from strategies
// and transports; only [Supervisor.Wait] would wait for itself there. User code is never
// called while a lock is held.
package cluster
