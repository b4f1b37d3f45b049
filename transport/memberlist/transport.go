package memberlist

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	swim "github.com/hashicorp/memberlist"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh"
)

// leaveTimeout limits each of the two rounds of gossip with which a node leaves.
const leaveTimeout = 1500 * time.Millisecond

// A Transport is one node of a cluster. Its methods may be called from any goroutine.
type Transport struct {
	config   Config
	instance string // this node's name in memberlist; it begins with the time of the start
	self     transport.Node
	list     *swim.Memberlist
	inbox    *inbox
	keys     *swim.Keyring
	rotation sync.Mutex   // one SetSecrets at a time
	joining  atomic.Int64 // joins that are waiting or under way
	sent     atomic.Int64 // messages

	ctx     context.Context //nolint:containedctx // done once Close is called
	cancel  context.CancelCauseFunc
	close   func() error
	loops   sync.WaitGroup
	updated chan struct{} // wakes publishProfile

	mu          sync.Mutex
	profile     profile // of this node
	table       table
	subscribers map[chan struct{}]bool
	notifying   bool // the subscribers are about to get a token
}

// Listen starts a node, which is alone until it or another one calls Connect.
func Listen(c Config) (*Transport, error) {
	t := newTransport(c)
	s, err := t.configure()
	if err != nil {
		return nil, err
	}

	t.list, err = swim.Create(s)
	if err != nil {
		return nil, fmt.Errorf("memberlist: listening on %s, port %d: %w", s.BindAddr, s.BindPort, err)
	}
	t.self = transport.Node(t.list.LocalNode().Address())

	t.loops.Go(t.publishProfile)
	t.loops.Go(t.checkReplaced)
	t.config.Logger.Info("memberlist listens", "bind", s.BindAddr, "port", s.BindPort, "advertise", t.self, "cluster", s.Label)
	return t, nil
}

func newTransport(c Config) *Transport {
	if c.Logger == nil {
		c.Logger = slog.Default()
	}
	if c.LookUp == nil {
		c.LookUp = net.DefaultResolver.LookupNetIP
	}

	t := &Transport{
		config:      c,
		instance:    fmt.Sprintf("%012x-%08x", time.Now().UnixMilli(), rand.Uint32()),
		keys:        &swim.Keyring{},
		updated:     make(chan struct{}, 1),
		profile:     profile{state: transport.NotReady},
		table:       newTable(),
		subscribers: map[chan struct{}]bool{},
	}
	t.ctx, t.cancel = context.WithCancelCause(context.Background())
	t.inbox = newInbox(t.ctx, c.Logger)
	t.close = sync.OnceValue(t.leave)
	return t
}

// configure applies the Config, and returns the settings for memberlist.
func (t *Transport) configure() (*swim.Config, error) {
	if err := t.SetSecrets(t.config.Secrets); err != nil {
		return nil, err
	}
	if err := t.SetMeta(t.config.Meta); err != nil {
		return nil, err
	}
	for subject, h := range t.config.Handlers {
		if err := t.Handle(subject, h); err != nil {
			return nil, err
		}
	}

	s, err := t.config.settings()
	if err != nil {
		return nil, err
	}
	s.Name, s.Keyring, s.Delegate, s.Events = t.instance, t.keys, delegate{t}, delegate{t}
	return s, nil
}

// Close tells the other members that this node leaves, which takes up to 3 seconds, and stops it.
// Handlers get 5 more seconds for the messages that have arrived; after that, the error wraps
// [mesh.ErrHandlerBusy]. memberlist may keep probing another node for a few seconds.
func (t *Transport) Close() error { return t.close() }

func (t *Transport) leave() error {
	t.cancel(mesh.ErrClosed)
	t.loops.Wait()

	// memberlist 0.7.0 doesn't tell its delegate whether a node left or died: Node.State is
	// always StateAlive. So the departure is announced in the profile first. If all of this
	// gets lost, the others report this node as lost.
	t.change(func() {
		t.profile.version++
		t.profile.state = left
	})
	t.sendProfile()
	_ = t.list.UpdateNode(leaveTimeout)
	_ = t.list.Leave(leaveTimeout)
	_ = t.list.Shutdown() // it only logs its errors

	return t.inbox.close()
}

// Self implements [transport.Transport].
func (t *Transport) Self() transport.Node { return t.self }

// Links implements [transport.Transport]. It returns all other members, whether this node
// has ever talked with them or not. After Close, there are none.
func (t *Transport) Links() []transport.Link {
	if t.ctx.Err() != nil {
		return nil
	}

	t.mu.Lock()
	defer t.mu.Unlock()

	links := make([]transport.Link, 0, len(t.table.latest))
	for m := range t.table.peers(t.self) {
		l := m.Link
		l.Names = slices.Clone(l.Names)
		links = append(links, l)
	}
	return links
}

// Departed reports whether the last link with n ended because n called Close.
func (t *Transport) Departed(n transport.Node) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.table.departed(transport.Node(n.Addr()))
}

// linked reports whether there is a member at an address.
func (t *Transport) linked(addr transport.Node) bool {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.table.linked(addr)
}

// route returns the address of the member that a name refers to.
func (t *Transport) route(n transport.Node) (addr transport.Node, ok bool) {
	t.mu.Lock()
	defer t.mu.Unlock()
	return t.table.route(n)
}

// Changed implements [transport.Transport].
func (t *Transport) Changed(ctx context.Context) <-chan struct{} {
	t.mu.Lock()
	defer t.mu.Unlock()

	tokens := make(chan struct{}, 1)
	t.subscribers[tokens] = true
	context.AfterFunc(ctx, func() {
		t.mu.Lock()
		defer t.mu.Unlock()
		delete(t.subscribers, tokens)
	})
	return tokens
}

// change runs f under the lock, and notifies the subscribers after a millisecond per member.
// While a large cluster forms, nodes join all the time, and each notification makes the
// supervisor look at all members.
func (t *Transport) change(f func()) {
	t.mu.Lock()
	defer t.mu.Unlock()

	f()
	if !t.notifying {
		t.notifying = true
		time.AfterFunc(time.Duration(len(t.table.alive))*time.Millisecond, t.notify)
	}
}

func (t *Transport) notify() {
	t.mu.Lock()
	defer t.mu.Unlock()

	t.notifying = false
	for tokens := range t.subscribers {
		wake(tokens)
	}
}

// wake puts a token into a channel unless it has one.
func wake(tokens chan<- struct{}) {
	select {
	case tokens <- struct{}{}:
	default:
	}
}
