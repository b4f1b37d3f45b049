package web

import (
	"context"
	"errors"
	"io"
	"math"
	"net"
	"sync"
	"sync/atomic"
	"time"

	"github.com/libp2p/go-yamux/v5"
)

// The files mux*.go put many connections on one, and know nothing of HTTP, keys or members. A session is yamux on
// one stream of the mesh. Its client opens substreams, which behave like TCP connections, but need no handshake
// of TLS and no port. The server acknowledges each with one byte.

const (
	// acceptBacklog is how many substreams may wait for their acknowledgement. Both ends must agree on it.
	acceptBacklog = 1024

	// flushTime is how long a node that stops waits for its last frames to arrive.
	flushTime = time.Second
)

var errSessionEnds = errors.New("the stream to the other node is closing")

// A multiplexer has all sessions of a node.
type multiplexer struct {
	maxSilence time.Duration  // a session ends if nothing arrives for this long
	onSilence  func(*session) // is called just before that

	budget  windowBudget
	running sync.WaitGroup // the goroutines of sessions and substreams

	sessions sync.Map // those that haven't ended, as keys
}

// A session carries substreams to or from one node.
type session struct {
	mux    *multiplexer
	yamux  *yamux.Session
	conn   *batchConn
	client bool

	turn    chan struct{}          // held while a substream is created
	opening atomic.Pointer[window] // of that substream

	mu       sync.Mutex
	open     int // substreams
	draining bool
}

// start runs a session, and closes conn when that ends.
func (m *multiplexer) start(conn net.Conn, client bool) *session {
	config := yamux.DefaultConfig()
	config.EnableKeepAlive = false // see mux_silence.go
	config.LogOutput = io.Discard  // the substreams return the errors
	config.MeasureRTTInterval = m.maxSilence / pingsPerSilence
	config.ConnectionWriteTimeout = config.MeasureRTTInterval // or a late answer would hold up the next ping
	config.AcceptBacklog, config.MaxIncomingStreams = acceptBacklog, math.MaxUint32
	config.InitialStreamWindowSize, config.MaxStreamWindowSize = minWindow, maxWindow

	begin := yamux.Server
	if client {
		begin = yamux.Client
	}
	s := &session{mux: m, conn: newBatchConn(conn), client: client, turn: make(chan struct{}, 1)}
	s.yamux, _ = begin(s.conn, config, s.newWindow) // fails only for an invalid config

	m.sessions.Store(s, nil)
	m.running.Go(s.conn.send)
	m.running.Go(func() {
		s.watch()
		_, _ = conn.Close(), s.yamux.Close()
		m.sessions.Delete(s)
	})
	return s
}

// all yields the sessions that haven't ended.
func (m *multiplexer) all(yield func(*session) bool) {
	m.sessions.Range(func(s, _ any) bool { return yield(s.(*session)) })
}

// close ends all sessions, and waits for that. No session may be started meanwhile.
func (m *multiplexer) close() {
	for s := range m.all {
		s.drain()
	}
	cut := time.AfterFunc(flushTime, func() {
		for s := range m.all {
			_ = s.conn.Close()
		}
	})
	defer cut.Stop()
	m.running.Wait()
}

// ended returns a channel that is closed when nothing more can arrive.
func (s *session) ended() <-chan struct{} { return s.conn.closed }

// background runs f in a goroutine, because f may wait for room on the connection. If the session has ended,
// nothing waits any more, and f runs in the caller's goroutine.
func (s *session) background(f func()) {
	if !s.conn.ifOpen(func() { s.mux.running.Go(f) }) {
		f()
	}
}

// dial opens a substream, and waits for the server's acknowledgement. So nothing is written to a silent server.
func (s *session) dial(ctx context.Context) (*substream, error) {
	select {
	case s.turn <- struct{}{}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}

	var sub *substream
	result := make(chan error)
	create := func() {
		var err error
		if sub, err = s.create(); err == nil {
			err = sub.awaitAcknowledgement(ctx)
		}
		select {
		case result <- err:
		case <-ctx.Done():
			if err == nil {
				_ = sub.Close()
			}
		}
	}
	if !s.conn.ifOpen(func() { s.mux.running.Go(create) }) {
		<-s.turn
		return nil, errSessionEnds
	}

	select {
	case err := <-result:
		return sub, err
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

// create makes a substream, and ends the caller's turn. It has no context, because yamux keeps a stream forever
// if OpenStream is cancelled.
func (s *session) create() (*substream, error) {
	defer func() { <-s.turn }()
	if !s.hold() {
		return nil, errSessionEnds
	}

	ended, end := context.WithCancel(context.Background())
	w := &window{budget: &s.mux.budget, done: end}
	s.opening.Store(w)
	stream, err := s.yamux.OpenStream(context.Background())
	if err != nil {
		s.release()
		return nil, err
	}
	return &substream{Stream: stream, session: s, window: w, ended: ended}, nil
}

// newWindow is called by yamux for each new stream, without saying for which. An error ends the session.
func (s *session) newWindow() (yamux.MemoryManager, error) {
	if !s.client {
		w := &window{budget: &s.mux.budget}
		w.done = w.release
		return w, nil
	}
	if w := s.opening.Swap(nil); w != nil {
		return w, nil
	}
	return nil, errors.New("the server has opened a substream")
}

// accept returns the next substream of a server, and acknowledges it.
func (s *session) accept() (*substream, error) {
	for {
		stream, err := s.yamux.AcceptStream()
		if err != nil {
			return nil, err
		}
		if s.hold() {
			_, _ = stream.Write([]byte{0}) // if this fails, so does the first Read
			return &substream{Stream: stream, session: s}, nil
		}
		_ = stream.Reset()
	}
}

// hold counts a new substream, unless the session drains.
func (s *session) hold() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if !s.draining {
		s.open++
	}
	return !s.draining
}

// release undoes hold. It may wait for room on the connection.
func (s *session) release() {
	s.mu.Lock()
	s.open--
	last := s.draining && s.open == 0
	s.mu.Unlock()

	if last {
		// Close would drop the frames that are still queued. GoAway follows them, and the other end then closes
		// the session, although the documentation of yamux says otherwise.
		_ = s.yamux.GoAway()
	}
}

// drain refuses new substreams, and ends the session after the last one.
func (s *session) drain() {
	if s.hold() {
		s.mu.Lock()
		s.draining = true
		s.mu.Unlock()
		s.background(s.release)
	}
}
