package mesh

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
)

// Silent connections fill all handshake slots. A member can still connect, because the busiest
// address loses a slot. A slow member at that address is refused, and succeeds when it retries.
func TestMaxHandshakes(t *testing.T) {
	const limit, good = 8, 1
	tests := []struct {
		name    string
		from    func(i int) int // the host of the i-th silent connection
		late    int             // how many of them open during the good node's handshake
		evicted []int           // the silent connections that must be closed
		want    error
	}{
		{name: "from one other host", from: func(int) int { return 2 }, evicted: []int{0}},
		{name: "from many other hosts", from: func(i int) int { return 2 + i }, evicted: []int{0}},
		{name: "from the same host", from: func(int) int { return good }, evicted: []int{0}},
		{name: "mostly from another host", from: func(i int) int { return good + min(i%3, 1) }, evicted: []int{1}},
		{name: "from another host during the handshake", from: func(int) int { return 2 }, late: limit, evicted: []int{0}},
		{
			name: "from the same host during the handshake",
			from: func(int) int { return good },
			late: limit, evicted: []int{0}, want: errHungUp,
		},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				net := newFakeNet()
				full := net.listen(t, 0, nil)
				full.gate.Limit = limit
				node := net.listen(t, good, nil)
				var s silentConns
				defer s.closeAll()
				node.beforeFirstWrite(func() { s.open(t, net, full, tt.late, tt.from) })
				s.open(t, net, full, limit-tt.late, tt.from)
				err := node.Connect(t.Context(), full.Self())
				matches := err == nil
				if tt.want != nil {
					ne, ok := errors.AsType[*NodeError](err)
					matches = ok && ne.Op == "connect" && ne.Node == full.Self() && errors.Is(err, tt.want)
				}
				if !matches {
					t.Errorf("Connect: got %v, want %v", err, tt.want)
				}
				if err = node.Connect(t.Context(), full.Self()); err != nil {
					t.Errorf("second Connect: %v", err)
				}
				if gone := s.evicted(); !slices.Equal(gone, tt.evicted) {
					t.Errorf("connections %v were evicted, want %v", gone, tt.evicted)
				}
			})
		})
	}
}

// silentConns are connections that send nothing.
type silentConns struct {
	readers sync.WaitGroup
	conns   []net.Conn

	mu   sync.Mutex
	gone []int // indexes of the connections that the mesh has closed
}

// open opens n connections, one after the other.
func (s *silentConns) open(t *testing.T, net *fakeNet, to *control, n int, from func(i int) int) {
	t.Helper()
	for range n {
		i := len(s.conns)
		conn, err := net.connect(t.Context(), hostIP(from(i)), to.Self().Addr())
		must(t, err)
		s.conns = append(s.conns, conn)
		s.readers.Go(func() {
			if _, err := io.Copy(io.Discard, conn); err == nil {
				s.mu.Lock()
				defer s.mu.Unlock()
				s.gone = append(s.gone, i)
			}
		})
		synctest.Wait() // so that they are accepted in order
	}
}

func (s *silentConns) evicted() []int {
	synctest.Wait()
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Sorted(slices.Values(s.gone))
}

func (s *silentConns) closeAll() {
	for _, c := range s.conns {
		_ = c.Close()
	}
	s.readers.Wait()
}

// beforeFirstWrite arranges for f to run before m's first dial sends its proof.
func (m *Mesh) beforeFirstWrite(f func()) {
	once := sync.OnceFunc(f)
	dial := m.dialer.Connect
	m.dialer.Connect = func(ctx context.Context, addr string, _ bool) (net.Conn, error) {
		conn, err := dial(ctx, addr, false)
		return &slowConn{conn, once}, err
	}
}

type slowConn struct {
	net.Conn
	before func()
}

func (c *slowConn) Write(b []byte) (int, error) {
	c.before()
	return c.Conn.Write(b)
}

// A member can connect while stalled, authenticated connections fill all handshake slots.
func TestStalledMembersDoNotBlockHandshakes(t *testing.T) {
	t.Parallel()
	const limit = 4
	m, err := newControl(Config{Secrets: []string{testSecret}, Bind: "127.0.0.1:0", Logger: slog.New(slog.DiscardHandler)})
	must(t, err)
	defer m.Close()
	m.gate.Limit = limit
	m.Start()

	i := newIntruder(t)
	for range limit {
		if _, err := i.prove(m); err != nil {
			t.Fatal(err)
		}
	}
	if err := listen(t, nil).Connect(t.Context(), m.Self()); err != nil {
		t.Errorf("Connect with all slots taken: %v", err)
	}
}
