package memberlist

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"maps"
	"net"
	"slices"
	"sync"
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
	turn    chan struct{} // full while no other join may start

	mu      sync.Mutex
	members map[string]transport.Link           // by instance
	names   map[transport.Node][]transport.Node // the members that Connect last reached by a name
	pending bool                                // a change is about to be announced
}

// Listen starts a node, which is alone until it or another one calls Connect.
func Listen(c Config) (*Transport, error) {
	c.Logger = cmp.Or(c.Logger, slog.Default())
	if c.LookUp == nil {
		c.LookUp = net.DefaultResolver.LookupNetIP
	}
	t := &Transport{
		config: c, instance: fmt.Sprintf("%x-%.8s", time.Now().UnixMilli(), rand.Text()), keys: &swim.Keyring{},
		messages: make(chan []byte, maxWaiting), closed: make(chan struct{}), turn: make(chan struct{}, 1),
		members: map[string]transport.Link{}, names: map[transport.Node][]transport.Node{},
	}
	if err := t.SetSecrets(c.Secrets); err != nil {
		return nil, err
	}
	s := c.settings()
	s.Name, s.Keyring, s.Delegate, s.Events = t.instance, t.keys, delegate{t}, delegate{t}
	var err error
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
	if t.pending {
		return
	}
	t.pending = true
	time.AfterFunc(time.Duration(len(t.members))*time.Millisecond, func() {
		t.mu.Lock()
		t.pending = false
		t.mu.Unlock()
		t.changes.Send()
		t.joined.Ring()
	})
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
