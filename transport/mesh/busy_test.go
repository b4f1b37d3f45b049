package mesh

import (
	"context"
	"errors"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// These tests stand for nodes that lack CPU time while a large mesh forms. No link may come up and go down again.

// beforeSending calls f before a node writes a type of frame on a connection that it has dialled.
func beforeSending(m *control, t wire.Type, f func()) {
	m.dialer.Connect = network{dial: m.dialer.Connect}.withWriteHook(func(frame []byte) {
		if wire.Type(frame[0]) == t {
			f()
		}
	}).dial
}

// A lateReader sleeps once, before the read that follows its hello.
type lateReader struct {
	net.Conn

	delay     time.Duration
	helloSent bool
}

func (c *lateReader) Write(b []byte) (int, error) {
	if wire.Type(b[0]) == wire.TypeHello {
		c.helloSent = true
	}
	return c.Conn.Write(b)
}

func (c *lateReader) Read(b []byte) (int, error) {
	if c.helloSent {
		c.helloSent = false
		time.Sleep(c.delay)
	}
	return c.Conn.Read(b)
}

// readWelcomeLate delays the end of the handshakes that a node dials.
func readWelcomeLate(m *control, delay time.Duration) {
	connect := m.dialer.Connect
	m.dialer.Connect = func(ctx context.Context, addr string, short bool) (net.Conn, error) {
		c, err := connect(ctx, addr, short)
		return &lateReader{Conn: c, delay: delay}, err
	}
}

func wantFirstLink(t *testing.T, a, b *control) {
	t.Helper()
	time.Sleep(5 * time.Second)
	for _, m := range []*control{a, b} {
		if s := m.Snapshot(); len(s.Links) != 1 || len(s.Ended) != 0 {
			t.Errorf("%s has the links %v, and %v have ended; want one link, and none ended", s.Self, s.Links, s.Ended)
		}
	}
}

func TestDeadlineAfterTheHelloLosesNoLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b, _, _ := pairWithAlias(t, true)
		readWelcomeLate(a, 2*time.Second)

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		began := time.Now()
		if err := a.Connect(ctx, b.Self()); !errors.Is(err, context.DeadlineExceeded) || time.Since(began) != time.Second {
			t.Errorf("Connect returned %v after %s, want the deadline after 1s", err, time.Since(began))
		}
		wantFirstLink(t, a, b)
	})
}

func TestSlowHandshakeLosesNoLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b, _, _ := pairWithAlias(t, true)
		beforeSending(a, wire.TypeProof, func() { time.Sleep(4 * time.Second) })
		readWelcomeLate(a, 7*time.Second)

		must(t, a.Connect(t.Context(), b.Self()))
		wantFirstLink(t, a, b)
	})
}

// Both dial. When the slower hello arrives, its sender is too busy to answer a ping on the new link.
func TestLateHelloReplacesNoNewLink(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake, a, b, alias, cut := pairWithAlias(t, true)
		beforeSending(b, wire.TypeHello, func() {
			time.Sleep(time.Millisecond)
			if err := dialAt(t.Context(), a, alias); err != nil {
				t.Error(err)
			}
			time.Sleep(100 * time.Millisecond) // for the first frames
			cut()
			time.AfterFunc(2*time.Second, fake.heal)
		})

		must(t, b.Connect(t.Context(), a.Self()))
		wantFirstLink(t, a, b)
	})
}

// Both dial. The decider's handshake has been slow from the start, and its end takes more than slotTimeout.
func TestSlowHandshakeKeepsItsSlot(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		_, a, b, _, _ := pairWithAlias(t, true)
		beforeSending(a, wire.TypeProof, func() { time.Sleep(time.Second) })
		readWelcomeLate(a, 2*time.Second)
		beforeSending(b, wire.TypeHello, func() { time.Sleep(2500 * time.Millisecond) })

		go func() { _ = b.Connect(t.Context(), a.Self()) }()
		must(t, a.Connect(t.Context(), b.Self()))
		wantFirstLink(t, a, b)
	})
}
