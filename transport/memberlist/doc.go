// Package memberlist links the nodes of clusters that outgrow a full mesh. It is a
// [transport.Transport] on github.com/hashicorp/memberlist, the engine of Consul and Nomad.
// Any strategy works with it:
//
//	secrets, err := cluster.SecretsFromEnvironment()
//	...
//	node, err := memberlist.Listen(memberlist.Config{Secrets: secrets})
//	...
//	defer node.Close()
//	err = cluster.Run(ctx, topologies, cluster.WithTransport(node))
//
// # When to choose it
//
// In a mesh, each node has a connection with every other one. Here, each node checks one
// other node per second, and they pass on what they learn. So it takes longer until all know
// of a change.
//
//	transport   nodes  memory   CPU        sent       form    notice  heal
//	memberlist  10     0.26 MB  1.6 ms/s   0.27 kB/s  0.26 s  7.4 s   0.46 s
//	memberlist  50     0.28 MB  0.93 ms/s  0.25 kB/s  1.8 s   10 s    16 s
//
// # What the supervisor adds
//
// After a minute or so without a network between them, the members of a memberlist give up
// on each other for good: two halves remain two clusters, and so does a node that all others
// took for dead. The supervisor dials the listed nodes forever, and one successful Connect
// joins everything again.
//
// # What is different from a mesh
//
// A node that is no longer listed stays a member until it stops, because memberlist can't
// exclude a node. [Transport.Disconnect] returns an error then, and the supervisor repeats the
// call at least every 30 seconds. It returns nil for nodes that are down, which memberlist
// forgets by itself.
//
// There are no requests and no streams. To change the secret takes a step more, see
// [Transport.SetSecrets].
package memberlist
