// Package statushttp serves a node's status page, its status as JSON, and its readiness check.
//
// [Handler] serves the cluster's status as a web page and as JSON. Anyone who can read these pages learns the addresses
// and metadata of all nodes, and the errors of discovery. Serve them on loopback, or next to pprof on an admin port,
// and put only the readiness check on a public port:
//
//	admin.Handle("/debug/cluster/", statushttp.Handler(sup))
//	public.Handle("/debug/cluster/readyz", statushttp.Handler(sup))
//
// The last part of a request's path selects the response.
//
//   - /debug/cluster/ is a page that updates live.
//   - /debug/cluster/status.json has the same as JSON, which you can decode into a [status.Status]. The keys "self",
//     "links" and "members", and each topology's "name" and "state", are stable. The rest may change.
//   - /debug/cluster/readyz answers 200 while this node is ready. Otherwise it answers 503 with the
//     reason; see [cluster.Supervisor.WaitReady] and [cluster.Supervisor.Drain]. With ?members=2, it
//     also answers 503 while fewer than two members are ready, counting this node.
//
// A node that is not ready only because it has too few links still answers /readyz with 200 if it can reach every ready
// member.
//
// # Readiness on Kubernetes and Docker Swarm
//
// With ?members, pods become ready only once they have found each other. But by default, a headless service lists only
// pods that are ready, so the pods would wait for each other forever. Set publishNotReadyAddresses: true on the
// service.
//
// Don't use ?members in Swarm's health checks, because Swarm lists only healthy tasks, and has no such setting.
package statushttp
