package cluster

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/internal/signal"
	"github.com/libcluster-go/cluster/transport"
)

// listInterval is how often ListNodes is called.
const listInterval = 5 * time.Second

// funcs makes a [Transport] of a topology's three functions. It calls ListNodes every
// 5 seconds, and after each call of the other two.
type funcs struct {
	topology  atomic.Pointer[Topology] // Apply may bring other functions
	changed   signal.Tokens            // for the reconciler
	called    signal.Tokens            // for watch
	listError atomic.Value             // a string: the error of the latest ListNodes, or empty

	mu    sync.Mutex
	links map[Node]transport.Link
	newer map[Node]bool // nodes for which a call has ended since the latest ListNodes began
}

func newFuncs(t Topology) *funcs {
	f := &funcs{links: map[Node]transport.Link{}, newer: map[Node]bool{}}
	f.topology.Store(&t)
	return f
}

func (f *funcs) Self() Node                                  { return f.topology.Load().Self }
func (f *funcs) Changed(ctx context.Context) <-chan struct{} { return f.changed.Subscribe(ctx) }

func (f *funcs) Links() []transport.Link {
	f.mu.Lock()
	defer f.mu.Unlock()
	return slices.Collect(maps.Values(f.links))
}

func (f *funcs) Connect(ctx context.Context, n Node) error {
	return f.note(n, true, f.topology.Load().Connect(ctx, n))
}

func (f *funcs) Disconnect(ctx context.Context, n Node) error {
	return f.note(n, false, f.topology.Load().Disconnect(ctx, n))
}

// note takes the end of a call and returns its error. Lists that were begun earlier don't
// change the node.
func (f *funcs) note(n Node, linked bool, err error) error {
	f.mu.Lock()
	f.newer[n] = true
	if err == nil {
		f.set(n, linked)
	}
	f.mu.Unlock()
	f.changed.Send()
	f.called.Send()
	return err
}

// set notes whether a node is linked. It is called under mu.
func (f *funcs) set(n Node, linked bool) {
	if !linked {
		delete(f.links, n)
	} else if _, known := f.links[n]; !known {
		f.links[n] = transport.Link{Node: n, Since: time.Now()}
	}
}

// watch has the reconciler call ListNodes until ctx is done.
func (f *funcs) watch(ctx context.Context, r *reconciler) {
	called := f.called.Subscribe(ctx)
	ended := make(chan error)
	for ctx.Err() == nil {
		r.call(ctx, "ListNodes", f.list, "", func(err error) { ended <- err })
		err := <-ended
		before, _ := f.listError.Swap(text(err)).(string)
		if err != nil && before == "" && ctx.Err() == nil {
			r.sup.log.Warn("ListNodes failed, the last list stays valid", "error", err)
		}
		sleep(ctx, listInterval, called)
	}
}

// list calls ListNodes once. If that fails, nothing changes.
func (f *funcs) list(ctx context.Context, _ Node) error {
	f.mu.Lock()
	clear(f.newer)
	f.mu.Unlock()
	nodes, err := f.topology.Load().ListNodes(ctx)
	if err != nil {
		return err
	}
	listed := map[Node]bool{}
	for _, n := range nodes {
		c, err := transport.ParseNode(string(n))
		if err != nil {
			return fmt.Errorf("cluster: ListNodes: %w", err)
		}
		listed[c] = c.Addr() != f.Self().Addr()
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	maps.DeleteFunc(f.links, func(n Node, _ transport.Link) bool { return !listed[n] && !f.newer[n] })
	for n, linked := range listed {
		if !f.newer[n] {
			f.set(n, linked)
		}
	}
	f.changed.Send()
	return nil
}
