package web

import (
	"context"
	"errors"
	"net"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/libcluster-go/cluster"
)

// unlinkedTime is how long a stream waits for data from an owner without a link. The link may return.
const unlinkedTime = 2 * time.Second

// A target is the node that a request goes to. It reaches the pool in the request's context.
type target struct {
	cluster.Member

	deadline time.Time // for the dial
}

type targetKey struct{}

func (t target) isLinked(members cluster.Members) bool {
	return slices.ContainsFunc(members.All(), func(m cluster.Member) bool { return m.Instance == t.Instance && m.Linked })
}

// newPool returns the streams to other nodes. Each carries one request at a time.
func newPool(sup *cluster.Supervisor) *http.Transport {
	return &http.Transport{
		DisableCompression:    true,
		MaxIdleConnsPerHost:   256,
		IdleConnTimeout:       time.Minute,
		ExpectContinueTimeout: time.Second,
		DialContext: func(ctx context.Context, _, _ string) (net.Conn, error) {
			return dial(ctx, sup, ctx.Value(targetKey{}).(target))
		},
	}
}

// dial opens a stream. It gives up when the link is lost, because the key then has another owner.
func dial(ctx context.Context, sup *cluster.Supervisor, to target) (net.Conn, error) {
	dialling, giveUp := context.WithDeadline(ctx, to.deadline)
	defer giveUp()

	open, closed := context.WithCancel(context.Background())
	s := &stream{closed: closed}
	go func() {
		for members := range sup.WatchMembers(open) {
			linked := to.isLinked(members)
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
