package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/strategy/static"
)

// downFor is how long a node is away. The others fail to dial it, and back off.
const downFor = 500 * time.Millisecond

// restartCase has n processes, each with a supervisor that lists all of them. It restarts
// several, one at a time, because who dials first can depend on the address.
func restartCase(n, restarts int) workload {
	all := []measured[time.Duration]{{metric{"time", unitSeconds, kindOlder, goal{}}, time.Duration.Seconds}}
	return newWorkload(fmt.Sprintf("a restarted node linked with all %d others", n-1), all,
		func(ctx context.Context, _ string) (time.Duration, error) { return measureRestarts(ctx, n, restarts) })
}

// measureRestarts returns the median.
func measureRestarts(ctx context.Context, n, restarts int) (time.Duration, error) {
	nodes, err := startCrowd(ctx, n)
	if err != nil {
		return 0, err
	}
	defer nodes.stop()
	addrs := make([]string, n)
	if err := nodes.begin("Node.Open", same(kindMesh), func(i int) any { return &addrs[i] })(); err != nil {
		return 0, err
	}
	if err := nodes.begin("Node.Supervise", same(addrs), none)(); err != nil {
		return 0, err
	}
	if err := nodes.begin("Node.Linked", same(n-1), none)(); err != nil {
		return 0, err
	}
	took := make([]time.Duration, restarts)
	for i := range took {
		if took[i], err = restart(ctx, nodes, addrs, i); err != nil {
			return 0, err
		}
	}
	return quantile(took, 0.5), nil
}

// restart kills a node and puts a new process in its place. It returns the time from when
// that begins to open its mesh until the supervisors of all nodes have all links.
func restart(ctx context.Context, nodes crowd, addrs []string, victim int) (time.Duration, error) {
	next, err := start(ctx)
	if err != nil {
		return 0, err
	}
	nodes[victim].stop()
	nodes[victim] = next
	others := slices.Delete(slices.Clone(nodes), victim, victim+1)
	if err := others.begin("Node.Linked", same(len(others)-1), none)(); err != nil {
		return 0, err
	}
	time.Sleep(downFor)
	at := make([]time.Duration, len(others))
	linked := others.begin("Node.WaitNodes", same(len(others)), func(i int) any { return &at[i] })
	var own Span
	if err := next.call("Node.Restart", RestartArgs{Addr: addrs[victim], All: addrs}, &own); err != nil {
		return 0, err
	}
	err = linked()
	return max(own.End, slices.Max(at)) - own.Start, err
}

// Supervise starts a supervisor that lists some nodes. It ends with the process.
func (n *Node) Supervise(addrs []string, _ *nothing) (err error) {
	e, ok := n.end.(*meshEndpoint)
	if !ok {
		return errors.New("only a mesh can have a supervisor")
	}
	topologies := []cluster.Topology{{Name: "all", Strategy: static.Strategy{Hosts: addrs}}}
	n.supervisor, err = cluster.Start(context.Background(), topologies,
		cluster.WithTransport(e.mesh), cluster.WithLogger(slog.New(slog.DiscardHandler)))
	return err
}

// WaitNodes waits until the supervisor has so many links, and returns when that was.
func (n *Node) WaitNodes(count int, at *time.Duration) (err error) {
	ctx, cancel := context.WithTimeout(context.Background(), formWithin)
	defer cancel()
	if err := n.supervisor.WaitNodes(ctx, count); err != nil {
		return err
	}
	*at, err = monotonic()
	return err
}

// RestartArgs has the address of this node, and those of all nodes.
type RestartArgs struct {
	Addr string
	All  []string
}

// A Span is two readings of the machine's monotonic clock.
type Span struct{ Start, End time.Duration }

// Restart starts a mesh and its supervisor, and waits until all other nodes are linked.
func (n *Node) Restart(args RestartArgs, s *Span) (err error) {
	if s.Start, err = monotonic(); err != nil {
		return err
	}
	if n.end, err = openMesh(args.Addr, true); err != nil {
		return err
	}
	if err := n.Supervise(args.All, nil); err != nil {
		return err
	}
	return n.WaitNodes(len(args.All)-1, &s.End)
}
