// Package presence tracks who's online across all nodes, like Phoenix.Presence. It's experimental, so its API and wire
// format may still change.
//
//	online, err := presence.New[Status](sup, "chat", presence.Options{Linger: 5 * time.Second})
//	…
//	me, err := online.Track("lobby", "ada", Status{Typing: false}) // in the handler of each connection
//	…
//	defer me.Untrack()
//	for changed := range online.Watch(ctx, "lobby") {
//		send(changed) // first everybody, and then the users that have changed
//	}
//
// Each node writes only its own entries and keeps a copy of its peers'. Reads are local, and no call waits for another
// node. Every node needs memory for all entries: under 200 bytes for each one with a small value, plus about 400 bytes
// per room. Under a steady stream of changes, each one can take 20 ms times the number of peers to spread.
//
// See [the guide] for an introduction.
//
// # Failures
//
// When the connection to a peer is lost, its entries stay listed for 2 seconds, or for [Options.Linger] if that's
// longer. After that, they disappear even if the peer is still a member, and they come back when it reconnects.
// Detecting an unresponsive peer takes mesh.Config.DownAfter.
//
// A missing entry doesn't prove that a user is offline. A new node can be ready before its lists are complete, and it
// never learns about the lingering entries of a node that has already left.
//
// [the guide]: https://github.com/libcluster-go/cluster/blob/main/layers/docs/presence.md
package presence
