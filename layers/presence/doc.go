// Package presence says who is online across all nodes, as Phoenix.Presence does. It is experimental: its API and its
// messages may still change.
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
// Each node writes only its own entries, and keeps a copy of its peers' entries. Reads are local, and no call waits for
// another node. Every node needs memory for all entries: under 200 bytes for an entry with a small value, plus about
// 400 bytes for each room. While changes keep coming, a change can take 20 ms times the number of peers to spread.
//
// # Failures
//
// When the link with a peer is lost, that peer's entries stay listed for 2 seconds, or for [Options.Linger] if that is
// longer. This holds even if the peer is still a member. After a longer outage the lists repair themselves. A peer that
// falls silent keeps its link for mesh.Config.DownAfter.
//
// A missing entry is no proof that a user is offline. A new node can be ready before its lists are complete, and it
// never learns the lingering entries of a node that has gone. The guide is layers/docs/presence.md.
package presence
