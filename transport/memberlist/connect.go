package memberlist

import (
	"context"
	"errors"
	"fmt"
	"net/netip"
	"slices"
	"sync"
	"time"

	"github.com/libcluster-go/cluster/transport"
)

// joinInterval is the time between the starts of two joins.
const joinInterval = 200 * time.Millisecond

// Connect joins the cluster of n, which links all nodes of both clusters. It returns once n
// itself is a member. A name must lead to the addresses that the nodes advertise, so not to
// a load balancer.
func (t *Transport) Connect(ctx context.Context, n transport.Node) error {
	nodes, err := t.resolve(ctx, n)
	if err != nil {
		return fmt.Errorf("memberlist: %s: %w: %w", n, transport.ErrUnresolved, err)
	}
	errs := make([]error, len(nodes))
	var joins sync.WaitGroup
	for i, to := range nodes {
		joins.Go(func() { errs[i] = t.join(ctx, to) })
	}
	joins.Wait()
	var linked []transport.Node
	var failed []error
	for i, err := range errs {
		if err == nil {
			linked = append(linked, nodes[i])
		} else if !errors.Is(err, transport.ErrSelf) {
			failed = append(failed, err)
		}
	}
	t.change(func() { t.names[n] = linked })
	switch {
	case len(linked) == 0 && len(failed) == 0:
		return fmt.Errorf("memberlist: %s: %w", n, transport.ErrSelf)
	case len(linked) > 0 && len(failed) > 0:
		failed = append(failed, transport.ErrPartial)
	}
	return errors.Join(failed...)
}

// resolve returns the addresses that a node stands for. Those of the other IP version are
// left out, because this node can't reach them.
func (t *Transport) resolve(ctx context.Context, n transport.Node) (nodes []transport.Node, err error) {
	if _, ok := n.IP(); ok {
		return []transport.Node{transport.Node(n.Addr())}, nil
	}
	ips, err := t.config.LookUp(ctx, "ip", n.Host())
	self, _ := t.self.IP()
	for _, ip := range ips {
		to := transport.Node(netip.AddrPortFrom(ip.Unmap(), uint16(n.Port())).String()) //nolint:gosec // a port
		if ip.Unmap().Is4() == self.Is4() && !slices.Contains(nodes, to) {
			nodes = append(nodes, to)
		}
	}
	if err == nil && len(nodes) == 0 {
		err = fmt.Errorf("there is no address of the IP version of this node, %s", t.self)
	}
	return nodes, err
}

// join returns once the node with an address is a member. A join exchanges everything that
// both clusters know, and usually makes the ones that wait unnecessary.
func (t *Transport) join(ctx context.Context, to transport.Node) error {
	if to == t.self {
		return transport.ErrSelf
	}
	for joined, turn := t.joined.Wait(), t.turn; !t.linked(to); joined = t.joined.Wait() {
		select {
		case turn <- struct{}{}:
			turn = nil // once is enough
			time.AfterFunc(joinInterval, func() { <-t.turn })
			if t.linked(to) {
				return nil
			}
			err := do(ctx, func() error {
				_, err := t.list.Join([]string{string(to)})
				return errors.Unwrap(err) // one line instead of a list
			})
			if err != nil {
				return fmt.Errorf("memberlist: joining %s: %w", to, err)
			}
		case <-joined:
		case <-ctx.Done():
			return fmt.Errorf("memberlist: waiting until %s is a member: %w", to, context.Cause(ctx))
		}
	}
	return nil
}

// do calls a function of memberlist, which knows no contexts. If ctx ends first, the function
// ends by itself after memberlist's TCPTimeout.
func do(ctx context.Context, f func() error) error {
	done := make(chan error, 1)
	go func() { done <- f() }()
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// Disconnect forgets n if it is down. It returns an error while n, or a node that Connect has
// reached by that name, is a member: memberlist can't exclude a live node.
func (t *Transport) Disconnect(_ context.Context, n transport.Node) error {
	if slices.ContainsFunc(t.Links(), func(l transport.Link) bool { return l.Node.Addr() == n.Addr() || slices.Contains(l.Names, n) }) {
		return fmt.Errorf("memberlist: %s remains a member until it stops", n)
	}
	t.change(func() { delete(t.names, n) })
	return nil
}
