package supervise

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/funcs"
)

// Functions can't be compared, so all pools are assumed to share their connections. Their calls for one
// address take turns, and none of them disconnects a node that another lists.

// poolFor returns the reconciler of a topology with the three functions. If there is one already, it calls
// the new functions from now on. The caller holds both locks.
func (g *Group) poolFor(name string, c funcs.Config) *reconciler {
	c.Connect, c.Disconnect = g.inTurn(c.Connect), g.inTurn(g.unlessListed(c.Disconnect))

	// The topology is valid, so neither Reconfigure nor New fails.
	for _, r := range g.reconcilers {
		if t, ok := r.transport.(*funcs.Transport); ok && r.pool == name {
			_ = t.Reconfigure(c)
			return r
		}
	}
	t, _ := funcs.New(c)
	return g.addReconciler(t, name)
}

// retire forgets the pool of a topology that was removed. The caller holds tables.
func (g *Group) retire(r *reconciler) {
	g.reconcilers = slices.DeleteFunc(slices.Clone(g.reconcilers), func(other *reconciler) bool { return other == r })
	g.cfg.TransportChanged()
}

// listedInPool reports whether a source of any pool lists a node. The caller holds tables.
func (g *Group) listedInPool(n transport.Node) bool {
	return slices.ContainsFunc(g.reconcilers, func(r *reconciler) bool { return r.pool != "" && r.table.Lists(n) })
}

type nodeFunc = func(context.Context, transport.Node) error

func (g *Group) inTurn(f nodeFunc) nodeFunc {
	return func(ctx context.Context, n transport.Node) error {
		return g.turns.Do(ctx, n.Addr(), func() error { return f(ctx, n) })
	}
}

// unlessListed skips a Disconnect whose node was listed again while the call waited for its turn.
func (g *Group) unlessListed(disconnect nodeFunc) nodeFunc {
	return func(ctx context.Context, n transport.Node) error {
		g.tables.Lock()
		listed := g.listedInPool(n)
		g.tables.Unlock()

		if listed {
			return fmt.Errorf("cluster: %s stays linked, because a topology lists it again", n)
		}
		return disconnect(ctx, n)
	}
}

// Pools stands in for the transport of a supervisor that has none. Its links are those of all pools.
type Pools struct {
	*funcs.Transport // carries no announcements

	Group *Group
}

// Snapshot returns the first name that a pool has for this node, and each linked node once.
func (p Pools) Snapshot() (all transport.Snapshot) {
	_, reconcilers := p.Group.current()
	for _, r := range reconcilers {
		s := r.transport.Snapshot()
		all.Self, all.Links = cmp.Or(all.Self, s.Self), append(all.Links, s.Links...)
	}

	slices.SortStableFunc(all.Links, byNode)
	all.Links = slices.CompactFunc(all.Links, func(a, b transport.Link) bool { return a.Node == b.Node })
	return all
}

func byNode(a, b transport.Link) int { return cmp.Compare(a.Node, b.Node) }
