// Package dial finds the addresses behind a node's name, connects to them, and paces many dials.
//
// A node with a few dials does them all immediately. When a large mesh forms, each node dials
// all others, which would take two handshakes for each pair and make them all time out together.
// So with more than [Many] dials, one side of each pair gives the other time to dial
// ([Dialer.Yield]), and handshakes take turns ([Dialer.Turn]). Both waits end soon after links stop
// coming up, so hosts that don't answer can't hold up the others.
//
// Some paths silently lose long packets, such as tunnels behind a firewall that drops ICMP. TCP
// connects there, but TLS times out. So after such a timeout, the next connection to that
// address has short packets.
package dial

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"runtime"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/address"
)

const (
	// Many is how many dials go ahead without pacing.
	Many = 20
	// YieldTime is how long Yield waits on an idle node.
	YieldTime = 100 * time.Millisecond

	maxHandshakes = 8                      // that take turns
	stallTime     = 500 * time.Millisecond // without a new link, after which nobody waits for handshakes
	gatherTime    = time.Millisecond       // in which dials that are due together begin
	maxShort      = 4096
)

// A Dialer makes a node's connections. Its methods may be called from any goroutine.
type Dialer struct {
	// Connect makes a TCP connection.
	Connect func(ctx context.Context, addr string, short bool) (net.Conn, error)
	// The owner counts the Links that have come up, whoever dialled, and
	// the Handshakes in which it has proved itself as the dialler of a link.
	Links, Handshakes atomic.Int64

	turns chan struct{} // a token for each paced handshake

	mu     sync.Mutex
	short  map[string]bool
	active int       // dials under way
	burst  int       // dials that have begun together
	last   time.Time // when the latest began
}

// New returns a dialer.
func New(connect func(ctx context.Context, addr string, short bool) (net.Conn, error)) *Dialer {
	return &Dialer{Connect: connect, turns: make(chan struct{}, maxHandshakes), short: map[string]bool{}}
}

// First reports which of two addresses dials first. Both sides get the same answer, and each node
// is first for about half of its peers.
func First(self, other string) bool {
	a, b := sha256.Sum256([]byte(self+"\x00"+other)), sha256.Sum256([]byte(other+"\x00"+self))
	return bytes.Compare(a[:], b[:]) < 0
}

// Begin counts a dial. The caller calls end when it is over.
func (d *Dialer) Begin() (end func()) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if d.active == 0 || time.Since(d.last) > YieldTime {
		d.burst = 0
	}
	d.active, d.burst, d.last = d.active+1, d.burst+1, time.Now()
	return func() {
		d.mu.Lock()
		defer d.mu.Unlock()
		d.active--
	}
}

// together returns the number of dials in the latest burst.
func (d *Dialer) together() int {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.burst
}

// Yield is for the side that isn't First. If there are many dials, it waits until the pair is
// linked or this node has been idle for YieldTime. accepting counts the incoming handshakes.
func (d *Dialer) Yield(ctx context.Context, linked func() bool, accepting func() int) {
	runtime.Gosched() // lets the dials that are due together begin
	if d.together() > 1 {
		time.Sleep(gatherTime)
	}
	if d.together() <= Many {
		return
	}
	for idle := time.Duration(0); idle < stallTime && !linked() && ctx.Err() == nil; {
		links := d.Links.Load()
		select {
		case <-time.After(YieldTime):
		case <-ctx.Done():
		}
		runtime.Gosched() // on a busy machine, timers overtake the work that would show progress
		if idle += YieldTime; d.Links.Load() != links {
			idle = 0
		} else if len(d.turns)+accepting() == 0 {
			return
		}
	}
}

// Turn waits until a handshake may begin. The caller calls done when it is over.
func (d *Dialer) Turn(ctx context.Context) (done func()) {
	for links := int64(-1); d.together() > Many && d.Links.Load() != links; {
		links = d.Links.Load()
		select {
		case d.turns <- struct{}{}:
			return func() { <-d.turns }
		case <-time.After(stallTime):
		case <-ctx.Done():
		}
	}
	return func() {}
}

// Dial connects to an address.
func (d *Dialer) Dial(ctx context.Context, addr string) (net.Conn, error) {
	d.mu.Lock()
	short := d.short[addr]
	d.mu.Unlock()
	return d.Connect(ctx, addr, short)
}

// TimedOut notes that a handshake with an address took too long. It switches to short packets, or
// back if they haven't helped.
func (d *Dialer) TimedOut(addr string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if len(d.short) >= maxShort {
		clear(d.short)
	}
	d.short[addr] = !d.short[addr]
}

// A Target is one address to dial.
type Target struct {
	Name transport.Node // by which it was found; a certificate has to be valid for its host
	Addr string
}

// Resolved reports whether the address came from a host name.
func (t Target) Resolved() bool { return t.Name.Addr() != t.Addr }

// Resolve returns the addresses that a node stands for. The error wraps transport.ErrUnresolved.
func Resolve(ctx context.Context, n transport.Node, lookUp func(context.Context, string) ([]netip.Addr, error)) (all []Target, err error) {
	if _, ok := n.IP(); ok {
		return []Target{{n, n.Addr()}}, nil
	}
	ips, err := lookUp(ctx, n.Host())
	if err != nil || len(ips) == 0 {
		return nil, fmt.Errorf("mesh: %s: %w: %w", n.Host(), transport.ErrUnresolved, cmp.Or(err, errors.New("the answer has no address")))
	}
	for _, ip := range ips {
		if t := (Target{n, netip.AddrPortFrom(ip.Unmap(), uint16(n.Port())).String()}); !slices.Contains(all, t) {
			all = append(all, t)
		}
	}
	return all, nil
}

// All calls connect for the targets of a name at the same time, and combines the errors as
// transport.Transport.Connect has to.
func All(targets []Target, connect func(Target) error) error {
	if len(targets) == 1 {
		return connect(targets[0])
	}
	errs, localhost := make([]error, len(targets)), true
	var dials sync.WaitGroup
	for i, t := range targets {
		host := transport.Node(t.Addr).Host()
		localhost = localhost && (host == "127.0.0.1" || host == "::1")
		dials.Go(func() { errs[i] = connect(t) })
	}
	dials.Wait()
	linked, self := slices.Contains(errs, nil), errors.Is(errors.Join(errs...), transport.ErrSelf)
	for i, err := range errs {
		// A node on this machine may listen on only one of the addresses of the machine's name.
		ip, _ := transport.Node(targets[i].Addr).IP()
		op, ok := errors.AsType[*net.OpError](err)
		if errors.Is(err, transport.ErrSelf) || (self || linked && localhost) && ok && op.Op == "dial" && address.IsLocal(ip) {
			errs[i] = nil
		}
	}
	switch err := errors.Join(errs...); {
	case !linked:
		return cmp.Or(err, transport.ErrSelf)
	case err != nil:
		return fmt.Errorf("%w: %w", transport.ErrPartial, err)
	}
	return nil
}
