// Package keyed keeps one value for each key in the cluster's memory, through restarts and rollouts. It is
// experimental: its API may still change.
//
//	visits, err := keyed.New(sup, "visits", keyed.Options[int]{IdleTimeout: time.Hour})
//	…
//	err = visits.Do(ctx, page, func(n *int) error { *n++; return nil })
//
// Use it for game rooms, rate limits, and caches in front of a database. Don't use it for anything that must survive
// a crash or stay revoked, unless you set [Options.Save]:
//
//   - Without Save, a crash loses that node's values, and stopping all nodes loses all values.
//   - If the network splits, or a node freezes for about 10 seconds, each side starts the other side's values from
//     zero. Afterwards, the copy with more changes stays. So a deleted value can return. A split can be short:
//     it is enough that all of a node's links are reset, and the first redials fail or no link is back in 2 seconds.
//     If two nodes reach each other only through a third, one reset on that path is enough.
//   - With Save, both sides of a split write to your database. Check a version column, as examples/postgres does.
//     That protects writes, but View may return stale values until the two sides meet again.
//
// # Where values are
//
// A value is usable on one node at a time. [Map.Do] brings the value to this node, and runs your function. So Do is
// correct on any node. To make it fast, send each key's requests to the key's owner, with a web.Route or with
// CallOwner of package rpc.
//
// A node hands its values to the others when it drains, stops, is removed or is not ready. That needs no code, but the
// process must not exit before web.Serve or Supervisor.Wait has returned.
//
// # What a value can be
//
// Without Save, values move as JSON. So a value is plain data, without connections, channels or timers. To tell
// WebSockets about changes, let each handler call [Map.View] in a loop. Keep binary data in a []byte, because JSON
// changes strings that aren't UTF-8. Two pointers to one object become two objects.
//
// A new release may add fields, but an old release drops the fields that it doesn't know. If the type changes in any
// other way, give the map a new name. A value that can't be encoded or decoded, or whose JSON exceeds
// mesh.Config.MaxMessage, can't move. Other nodes get an error for its key, and the value is lost when its node stops.
package keyed
