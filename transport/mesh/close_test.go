package mesh

import (
	"context"
	"crypto/tls"
	"errors"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/link"
)

// Close ends the Connect calls in progress, and they start nothing afterwards.
func TestCloseWhileConnecting(t *testing.T) {
	t.Parallel()
	b := listen(t, nil)
	for i := range 100 {
		a := listen(t, nil)
		var connecting sync.WaitGroup
		for range 4 {
			connecting.Go(func() {
				if err := a.Connect(context.Background(), b.Self()); err != nil && !errors.Is(err, ErrClosed) {
					t.Errorf("Connect: got %v, want ErrClosed", err)
				}
			})
		}

		time.Sleep(time.Duration(i) * 50 * time.Microsecond) // to hit every phase of the handshake
		if err := a.Close(); err != nil {
			t.Error(err)
		}
		connecting.Wait()
	}
}

// A resolverFunc adapts a function to the Resolver interface.
type resolverFunc func(host string) ([]netip.Addr, error)

func (r resolverFunc) LookupNetIP(_ context.Context, _, host string) ([]netip.Addr, error) {
	return r(host)
}

// Close returns an error instead of hanging when a callback of Config calls it.
func TestCallbacksMayCallClose(t *testing.T) {
	t.Parallel()
	ours := newAuthority(t)
	tests := []struct {
		name string
		set  func(c *Config, f func())
	}{
		{"a DNS lookup", func(c *Config, f func()) {
			c.Lookup = resolverFunc(func(string) ([]netip.Addr, error) { f(); return nil, errors.New("closed") }).LookupNetIP
		}},
		{"Config.VerifyPeer", func(c *Config, f func()) {
			c.VerifyPeer = func(tls.ConnectionState, transport.Node) error { f(); return nil }
		}},
	}

	closed := make([]chan error, len(tests))
	var connecting sync.WaitGroup
	for i, tt := range tests {
		var m *control
		closed[i] = make(chan error, 10)
		once := sync.OnceFunc(func() { closed[i] <- m.Close() })
		ready := make(chan struct{})
		m = listen(t, func(c *Config) {
			withTLS(ours.config(t, "a"))(c)
			tt.set(c, func() { <-ready; once() })
		})
		close(ready)
		b := listen(t, withTLS(ours.config(t, "b")))
		connecting.Go(func() {
			_ = m.Connect(t.Context(), transport.Node("b.test:1"))
			_ = m.Connect(t.Context(), b.Self())
		})
	}

	for i, tt := range tests { // the cases run concurrently, because each Close waits for its timeout
		if err := <-closed[i]; !errors.Is(err, errHandlerBusy) || !strings.Contains(err.Error(), tt.name) {
			t.Errorf("Close: got %v, want errHandlerBusy and %s", err, tt.name)
		}
	}
	connecting.Wait()
}

// Close ends the Dial and Accept calls in progress.
func TestCloseWhileStreaming(t *testing.T) {
	t.Parallel()
	for i := range 50 {
		a, b := listen(t, nil), listen(t, nil)
		connect(t, a, b)
		l, err := b.ListenService("s")
		must(t, err)
		var using sync.WaitGroup
		for range 4 {
			using.Go(func() {
				if c, err := a.Dial(context.Background(), b.Self(), "s"); err == nil {
					_ = c.Close()
				}
			})

			using.Go(func() {
				if c, err := l.Accept(); err == nil {
					_ = c.Close()
				}
			})
		}

		using.Go(func() { _ = l.Close() })
		time.Sleep(time.Duration(i) * 50 * time.Microsecond)
		for _, m := range []*control{b, a} {
			if err := m.Close(); err != nil {
				t.Error(err)
			}
		}
		using.Wait()
	}
}

// Close doesn't wait long for a silent peer if no message can be lost.
func TestCloseWithUnresponsivePeer(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net := newFakeNet()
		var closing sync.WaitGroup
		for i := range 10 {
			m := net.listen(t, i, withSecret)
			conn, err := net.connect(t.Context(), hostIP(100), m.Addr().String())
			must(t, err)
			newSpecClient(t, conn).link()
			synctest.Wait() // its last frame must not count as a sign of life
			closing.Go(func() {
				began := time.Now()
				if err := m.Close(); err != nil {
					t.Error(err)
				}
				if took := time.Since(began); took > 3*link.CloseTimeout/2 {
					t.Errorf("Close took %s, want at most %s", took, 3*link.CloseTimeout/2)
				}
			})
		}
		closing.Wait()
	})
}
