package web

import (
	"context"
	"errors"
	"net"
	"net/http"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libcluster-go/cluster"
	"github.com/libcluster-go/cluster/transport"
)

// unlinkedTime is how long a stream waits for data from an owner without a link. The link may return.
const unlinkedTime = 2 * time.Second

// A pool has the streams to one owner. Each carries one request at a time.
//
// Only the node that forwards knows that no request is on its way, so it is the one that closes idle streams.
// It does that when the owner drains, and the owner waits for it.
type pool struct {
	http.Transport

	retired atomic.Bool // the owner is stopping or has no link
}

// dialDeadline is the key of a time in a request's context.
type dialDeadline struct{}

// poolOf returns the pool of an owner, and makes one if necessary.
func (rt *router) poolOf(owner transport.Member) *pool {
	rt.mu.Lock()
	defer rt.mu.Unlock()
	if p := rt.pools[owner.Instance]; p != nil {
		return p
	}

	p := &pool{Transport: http.Transport{
		DisableCompression:    true,
		MaxIdleConnsPerHost:   256,
		IdleConnTimeout:       time.Minute,
		ExpectContinueTimeout: time.Second,
		DialContext:           func(ctx context.Context, _, _ string) (net.Conn, error) { return dial(ctx, rt.sup, owner) },
	}}
	rt.pools[owner.Instance] = p
	go rt.retire(p, owner)
	return p
}

// retire waits until a pool is of no more use, and closes its idle streams.
func (rt *router) retire(p *pool, owner transport.Member) {
	for members := range rt.sup.WatchMembers(context.Background()) {
		if now := current(members, owner); !now.Linked || now.State == transport.Stopping {
			break
		}
	}

	rt.mu.Lock()
	delete(rt.pools, owner.Instance)
	rt.mu.Unlock()
	p.retired.Store(true)
	p.CloseIdleConnections()
}

// release follows each request, whose stream may have become idle after the pool was retired.
func (p *pool) release() {
	if p.retired.Load() {
		p.CloseIdleConnections()
	}
}

// current returns what is known now about an instance. That is the zero Member if it has gone.
func current(members cluster.Members, earlier transport.Member) transport.Member {
	for _, m := range members.All() {
		if m.Instance == earlier.Instance {
			return m
		}
	}
	return transport.Member{}
}

// dial opens a stream. It gives up when the link is lost, because the key may then get another owner.
func dial(ctx context.Context, sup *cluster.Supervisor, to transport.Member) (net.Conn, error) {
	dialling, giveUp := context.WithDeadline(ctx, ctx.Value(dialDeadline{}).(time.Time))
	defer giveUp()

	open, closed := context.WithCancel(context.Background())
	s := &stream{closed: closed}
	go func() {
		for members := range sup.WatchMembers(open) {
			linked := current(members, to).Linked
			if !linked {
				giveUp()
			}
			s.setLinked(linked)
		}
	}()

	conn, err := sup.Mesh().Dial(dialling, to.Node, serviceName)
	if err != nil {
		closed()
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.Conn = conn
	return s, nil
}

// A stream is a connection to an owner, whose reads time out while that owner has no link. The mesh would
// keep it for two minutes, which is too long to wait for a silent host. Data that has arrived can still be
// read, so a slow client gets the rest of a response after the owner has left.
type stream struct {
	closed context.CancelFunc

	mu       sync.Mutex
	net.Conn // nil until the dial has succeeded, and constant afterwards
	unlinked bool
}

func (s *stream) setLinked(linked bool) {
	s.mu.Lock()
	defer s.mu.Unlock()
	changed := s.unlinked == linked
	s.unlinked = !linked

	switch {
	case !changed || s.Conn == nil:
	case linked:
		_ = s.SetReadDeadline(time.Time{})
	default:
		_ = s.SetReadDeadline(time.Now().Add(unlinkedTime))
	}
}

func (s *stream) Read(p []byte) (int, error) {
	s.mu.Lock()
	if s.unlinked {
		_ = s.SetReadDeadline(time.Now().Add(unlinkedTime))
	}
	s.mu.Unlock()
	return s.Conn.Read(p)
}

// CloseWrite passes on the end of a hijacked connection.
func (s *stream) CloseWrite() error {
	if c, ok := s.Conn.(interface{ CloseWrite() error }); ok {
		return c.CloseWrite()
	}
	return errors.ErrUnsupported
}

func (s *stream) Close() error {
	s.closed()
	return s.Conn.Close()
}
