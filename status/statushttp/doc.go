// Package statushttp serves a node's readiness probe and its status page.
//
//	public.Handle("/readyz", statushttp.ReadinessHandler(sup))
//	admin.Handle("/debug/cluster/", statushttp.Handler(sup))
//
// [ReadinessHandler] tells a load balancer or Kubernetes whether this node is ready.
//
// [Handler] serves the status page. Anyone who can read it learns the addresses and metadata of all nodes, along with
// any discovery errors, so serve it on loopback or on an admin port next to pprof. The last part of the path selects
// the response:
//
//   - /debug/cluster/ is a page that updates live.
//   - /debug/cluster/status.json has the same data as JSON, which you can decode into a
//     [github.com/libcluster-go/cluster/status.Status]. The keys "self", "links", and "members", and each topology's
//     "name" and "state", are stable. The rest may change.
//   - /debug/cluster/readyz is the same as [ReadinessHandler].
//
// # Readiness on Kubernetes and Docker Swarm
//
// If your probe uses ?members, pods become ready only after they've found each other. But by default, a headless
// Service lists only pods that are ready, so the pods would wait for each other forever. Set
// publishNotReadyAddresses: true on the Service.
//
// Don't use ?members in Swarm's health checks. Swarm lists only healthy tasks and has no such setting.
package statushttp
