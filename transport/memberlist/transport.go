package memberlist

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net"
	"net/netip"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	swim "github.com/hashicorp/memberlist"
	"github.com/libcluster-go/cluster/internal/signal"
	"github.com/libcluster-go/cluster/transport"
)

// leaveTimeout limits how long Close waits until others know that this node leaves.
const leaveTimeout = 3 * time.Second

// A Transport is one node of a cluster. Its methods may be called from any goroutine.
type Transport struct {
	config   Config
	instance string // this node's name in memberlist; those of later starts are greater
	self     transport.Node
	list     *swim.Memberlist
	keys     *swim.Keyring
	rotation sync.Mutex // one SetSecrets at a time

	messages chan []byte
	handling sync.WaitGroup
	closed   chan struct{}
	close    func() error

	changes signal.Tokens // for the supervisor
	joined  signal.Signal // for Connect
	pending atomic.Bool   // a change is about to be announced
	joining atomic.Int64  // joins that are waiting or under way

	mu      sync.Mutex
	members map[string]transport.Link           // by instance
	names   map[transport.Node][]transport.Node // the members that Connect last reached by a name
}

// Listen starts a node, which is alone until it or another one calls Connect.
func Listen(c Config) (*Transport, error) {
	c.Logger = cmp.Or(c.Logger, slog.Default())
	if c.LookUp == nil {
		c.LookUp = net.DefaultResolver.LookupNetIP
	}
	t := &Transport{
		config: c, instance: fmt.Sprintf("%x-%08x", time.Now().UnixMilli(), rand.Uint32()), keys: &swim.Keyring{},
		messages: make(chan []byte, maxWaiting), closed: make(chan struct{}),
		members: map[string]transport.Link{}, names: map[transport.Node][]transport.Node{},
	}
	s, err := c.settings()
	if err := cmp.Or(t.SetSecrets(c.Secrets), err); err != nil {
		return nil, err
	}
	s.Name, s.Keyring, s.Delegate, s.Events = t.instance, t.keys, delegate{t}, delegate{t}
	if t.list, err = swim.Create(s); err != nil {
		return nil, fmt.Errorf("memberlist: listening on %s, port %d: %w", s.BindAddr, s.BindPort, err)
	}
	t.self = transport.Node(t.list.LocalNode().Address())
	t.close = sync.OnceValue(t.leave)
	t.handling.Go(t.handle)
	c.Logger.Info("memberlist listens", "bind", s.BindAddr, "port", s.BindPort, "advertise", t.self, "cluster", s.Label)
	return t, nil
}

// Close tells the others that this node leaves, which takes about a second, and stops it.
// memberlist may go on to probe another node for a few seconds.
func (t *Transport) Close() error { return t.close() }

func (t *Transport) leave() error {
	_ = t.list.Leave(leaveTimeout) // if it fails, the others find out by themselves
	close(t.closed)
	t.handling.Wait()
	return t.list.Shutdown()
}

// Self implements [transport.Transport].
func (t *Transport) Self() transport.Node { return t.self }

// Changed implements [transport.Transport].
func (t *Transport) Changed(ctx context.Context) <-chan struct{} { return t.changes.Subscribe(ctx) }

// Concurrent joins start 200 ms apart, because the first usually makes the others unnecessary.
// The wait is capped at a random time between 1 and 3 s, so dead nodes can't starve live ones.
const joinInterval, joinSpread = 200 * time.Millisecond, time.Second

// Connect joins the cluster of n, which links all nodes of both clusters. It returns once n
// itself is a member. A name must lead to the addresses that the nodes advertise, so not to
// a load balancer.
func (t *Transport) Connect(ctx context.Context, n transport.Node) error {
	nodes, err := t.resolve(ctx, n)
	if err != nil {
		return fmt.Errorf("memberlist: %s: %w: %w", n, transport.ErrUnresolved, err)
	}
	nodes = slices.DeleteFunc(nodes, func(to transport.Node) bool { return to == t.self })
	errs := make([]error, len(nodes))
	var joins sync.WaitGroup
	for i, to := range nodes {
		joins.Go(func() { errs[i] = t.join(ctx, to) })
	}
	joins.Wait()
	linked := slices.DeleteFunc(slices.Clone(nodes), func(to transport.Node) bool { return !t.linked(to) })
	t.change(func() { t.names[n] = linked })
	switch err = errors.Join(errs...); {
	case len(nodes) == 0:
		return fmt.Errorf("memberlist: %s: %w", n, transport.ErrSelf)
	case err != nil && len(linked) > 0 && len(linked) < len(nodes):
		return errors.Join(err, transport.ErrPartial)
	}
	return err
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
	ahead := t.joining.Add(1) - 1
	defer t.joining.Add(-1)
	due := time.After(min(time.Duration(ahead)*joinInterval, joinSpread+rand.N(2*joinSpread)))
	for joined := t.joined.Wait(); !t.linked(to); joined = t.joined.Wait() {
		select {
		case <-due:
			if t.linked(to) {
				return nil
			}
			join := func() error { _, err := t.list.Join([]string{string(to)}); return err }
			if err := do(ctx, join); err != nil && !t.linked(to) { // gossip may have brought it meanwhile
				return fmt.Errorf("memberlist: joining %s: %w", to, cmp.Or(errors.Unwrap(err), err)) // one line instead of a list
			}
		case <-joined:
		case <-ctx.Done():
			return fmt.Errorf("memberlist: %s isn't a member yet (if that persists, check its CLUSTER_ADVERTISE): %w", to, context.Cause(ctx))
		}
	}
	return nil
}

// do calls a function of memberlist, which takes no context. If ctx ends first, the function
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

// Links implements [transport.Transport]. It returns all other members, whether this node
// has ever talked with them or not.
func (t *Transport) Links() []transport.Link {
	t.mu.Lock()
	defer t.mu.Unlock()
	links := make(map[transport.Node]transport.Link, len(t.members))
	for _, l := range t.members {
		// A node that has restarted is two members until the others miss the old one.
		if l.Node != t.self && l.Instance > links[l.Node].Instance {
			links[l.Node] = l
		}
	}
	for name, nodes := range t.names {
		for _, n := range nodes {
			if l, ok := links[n]; ok && n != name {
				l.Names = append(l.Names, name)
				links[n] = l
			}
		}
	}
	return slices.Collect(maps.Values(links))
}

// linked reports whether there is a member with an address.
func (t *Transport) linked(n transport.Node) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	for _, l := range t.members {
		if l.Node == n {
			return true
		}
	}
	return false
}

// change changes what Links returns, and announces that after a millisecond per member.
// While a large cluster forms, somebody joins all the time, and each announcement makes the
// supervisor look at all members.
func (t *Transport) change(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()
	f()
	if !t.pending.Swap(true) {
		time.AfterFunc(time.Duration(len(t.members))*time.Millisecond, func() {
			t.pending.Store(false)
			t.changes.Send()
			t.joined.Ring()
		})
	}
}

// A delegate is what memberlist calls. It holds its own lock then, so these methods must
// not call memberlist.
type delegate struct{ *Transport }

func (t delegate) NotifyJoin(n *swim.Node) {
	if n.Name != t.instance {
		l := transport.Link{Node: transport.Node(n.Address()), Instance: n.Name, Since: time.Now()}
		t.change(func() { t.members[n.Name] = l })
	}
}

func (t delegate) NotifyLeave(n *swim.Node)      { t.change(func() { delete(t.members, n.Name) }) }
func (delegate) NotifyUpdate(*swim.Node)         {}
func (delegate) NodeMeta(int) []byte             { return nil }
func (delegate) GetBroadcasts(int, int) [][]byte { return nil }
func (delegate) LocalState(bool) []byte          { return nil }
func (delegate) MergeRemoteState([]byte, bool)   {}
