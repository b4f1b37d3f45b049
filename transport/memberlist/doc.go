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
// of a change, but a node's CPU and traffic don't grow with the cluster. Choose the mesh for up
// to a few hundred nodes, or if you need requests or streams. Choose memberlist beyond that.
//
// The table has the cost of one idle node, and the times until all nodes see each other, have
// noticed a killed node, and see each other again after a partition of 100 s.
//
//	transport         nodes  memory   CPU        sent       form    notice    heal
//	mesh              10     0.4 MB   0.34 ms/s  0.81 kB/s  0.18 s  0.0037 s  0.25 s
//	mesh              50     1.1 MB   0.41 ms/s  4.1 kB/s   1.1 s   0.023 s   1 s
//	mesh              100    2.4 MB   0.83 ms/s  8.9 kB/s   6.7 s   0.035 s   4.8 s
//	memberlist        10     0.27 MB  1.1 ms/s   0.27 kB/s  0.38 s  5.6 s     0.41 s
//	memberlist        50     0.28 MB  0.62 ms/s  0.25 kB/s  1.2 s   9.8 s     8.7 s
//	memberlist        100    0.32 MB  0.55 ms/s  0.25 kB/s  2.8 s   11 s      1.4 s
//	memberlist        200    0.43 MB  0.55 ms/s  0.24 kB/s  6.6 s   11 s      6.8 s
//	memberlist-slow   500    0.78 MB  0.19 ms/s  1.2 kB/s   124 s   43 s      95 s
//	memberlist-slow   1000   1.4 MB   0.25 ms/s  2.2 kB/s   175 s   59 s      139 s
//	memberlist-alone  100    0.21 MB  0.47 ms/s  0.25 kB/s  3 s     10 s      never
//
// Each row is a single run with all nodes on one two-core machine. Times to heal vary a lot,
// because they depend on when supervisors dial, and on which nodes miss the gossip.
// "Alone" means without supervisors. "Slow"
// nodes start one by one and probe and gossip much less often, because the machine couldn't
// run that many otherwise; their times don't predict those of a real cluster. The README of
// internal/bench has a plot, and says how to repeat the measurements.
//
// With the default settings, 1,000 nodes ran on a simulated network without delay, in virtual
// time, where CPU is no limit. They formed in 51 s, and healed 149 s after a partition of 100 s.
// Without supervisors, the halves were still apart five minutes later. Repeating this takes about
// 17 minutes of CPU time and 10 GB or more of memory:
//
//	go test -timeout 1h -v -run TestHeal/two_halves -nodes 1000
//
// # What the supervisor adds
//
// After a minute or so without a network between them, the members of a memberlist give up
// on each other for good: two halves remain two clusters, and a single node remains alone once
// it has given up on all the others. The supervisor dials the listed nodes forever, and one
// successful Connect joins everything again.
//
// # What is different from a mesh
//
// A node that is no longer listed stays a member until it stops, because memberlist can't
// exclude a node. [Transport.Disconnect] returns an error then, and the supervisor repeats the
// call at least every 30 seconds. It returns nil for nodes that are down, which memberlist
// forgets by itself.
//
// Don't count members to decide whether a node has a quorum. An isolated node hears no gossip, so
// it drops members one by one as its own probes fail. Failures also slow its probes down (see
// AwarenessMaxMultiplier in memberlist's Config). With memberlist 0.7.0, an isolated node in a
// cluster of 100 still listed 92 members after 100 seconds.
//
// CLUSTER_BIND and CLUSTER_ADVERTISE take IP addresses, but no host names or templates. Without
// them, a node advertises the source address of its IPv4 default route. Set CLUSTER_ADVERTISE if
// there is no such route, or if the strategy lists the node by another address.
//
// There are no requests and no streams. To change the secret takes a step more, see
// [Transport.SetSecrets].
package memberlist
