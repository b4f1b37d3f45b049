package mesh

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/test/long"
	"github.com/libcluster-go/cluster/transport/mesh/internal/auth"
	"github.com/libcluster-go/cluster/transport/mesh/internal/socket"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// These tests measure the figures of SECURITY.md with default settings. They spell out each
// figure, so that they fail when a constant changes and the document doesn't.

// rawConn connects a host with a mesh, and sends nothing.
func (f *fakeNet) rawConn(t *testing.T, host int, to *control) net.Conn {
	t.Helper()
	conn, err := f.connect(t.Context(), hostIP(host), to.Self().Addr())
	must(t, err)
	t.Cleanup(func() { _ = conn.Close() })
	synctest.Wait()
	return conn
}

// authenticate does the first half of a dialler's handshake, with the credentials of m.
func authenticate(t *testing.T, m *control, conn net.Conn) (*auth.Session, error) {
	t.Helper()
	return m.auth.Client(t.Context(), socket.NewConn(t.Context(), conn), auth.Link, "", m.auth.Keys()[0])
}

// wantEndAfter reads until the connection ends, and checks how long that takes.
func wantEndAfter(t *testing.T, conn net.Conn, least, most time.Duration) {
	t.Helper()
	began := time.Now()
	_ = conn.SetReadDeadline(began.Add(most + time.Second))
	_, err := io.Copy(io.Discard, conn)
	if took := time.Since(began); took < least || took > most {
		t.Errorf("reading has ended after %s with %v, want %s to %s", took, err, least, most)
	}
}

func TestDefaultLimitsOfHandshakes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fake := newFakeNet()
		m := fake.listen(t, 0, withSecret)
		var conns []net.Conn
		for range 512 + 1 {
			conns = append(conns, fake.rawConn(t, 1, m))
		}

		wantEndAfter(t, conns[0], 0, 0)
		wantEndAfter(t, conns[1], 5*time.Second, 5*time.Second)
		connect(t, fake.listen(t, 1, withSecret), m) // the failures haven't banned the address
	})
}

// A good node loses its handshake slot only if the other 511 slots all belong to different
// addresses.
func TestFloodFromManyAddresses(t *testing.T) {
	long.Test(t)
	for addresses, wantBlocked := range map[int]bool{510: false, 511: true} {
		t.Run(fmt.Sprint(addresses), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fake := newFakeNet()
				m, peer, stream := fake.withStream(t)
				good := fake.rawConn(t, 2, m)
				for i := range 1100 {
					fake.rawConn(t, 3+i%addresses, m)
				}

				if _, err := authenticate(t, peer, good); (err != nil) != wantBlocked {
					t.Errorf("the good node's handshake returns %v; want it blocked: %v", err, wantBlocked)
				}
				must(t, stream.SetReadDeadline(time.Now().Add(time.Minute)))
				if _, err := stream.Read(make([]byte, 1)); !errors.Is(err, os.ErrDeadlineExceeded) || peerCount(m) != 1 {
					t.Errorf("the existing stream returns %v, and there are %d links; want a timeout, and 1", err, peerCount(m))
				}
			})
		})
	}
}

// The mesh waits for a payload of 33 bytes. It hangs up at the header of a longer one.
func TestSizeOfTheFirstFrame(t *testing.T) {
	for size, wait := range map[int]time.Duration{33: 5 * time.Second, 34: 0} {
		t.Run(fmt.Sprint(size), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fake := newFakeNet()
				conn := tls.Client(fake.rawConn(t, 1, fake.listen(t, 0, withSecret)), newAttacker(t).tls)
				_, err := conn.Write(wire.AppendHeader(nil, wire.TypeProof, size))
				must(t, err)
				wantEndAfter(t, conn, wait, wait)
			})
		})
	}
}

// The mesh extends the timeout by the round trip that it measures. So a member gets the most time
// by delaying each step that is measured.
func TestLongestHandshakes(t *testing.T) {
	const margin = 10 * time.Millisecond
	t.Run("incoming", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			fake := newFakeNet()
			m := fake.listen(t, 0, withSecret)
			conn, limit := fake.rawConn(t, 1, m), time.Now().Add(25*time.Second)

			time.Sleep(5*time.Second - margin)
			_, err := authenticate(t, m, conn)
			must(t, err)
			wantEndAfter(t, conn, time.Until(limit)-time.Second, time.Until(limit))
		})
	})
	t.Run("outgoing", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			fake := newFakeNet()
			m, limit := fake.listen(t, 0, withSecret), time.Now().Add(85*time.Second)
			l, err := fake.open(nodeAt(1).Addr())
			must(t, err)
			fake.Cut(hostIP(0), hostIP(1))
			time.AfterFunc(5*time.Second-margin, fake.Heal)
			go func() { _ = dialAt(t.Context(), m, nodeAt(1).Addr()) }()

			conn, err := l.Accept()
			must(t, err)
			_, err = m.auth.Server(t.Context(), socket.NewConn(t.Context(), conn), func(auth.Kind) *wire.Hello {
				time.Sleep(20*time.Second - 4*margin)
				return helloOfHost(1)
			})
			must(t, err)
			wantEndAfter(t, conn, time.Until(limit)-time.Second, time.Until(limit))
		})
	})
}

func helloOfHost(i int) *wire.Hello {
	return &wire.Hello{Min: wire.Version, Max: wire.Version, Instance: wire.Instance{byte(i)}, Node: nodeAt(i)}
}

// withStream links the hosts 0 and 1, and returns the first one's end of a stream between them.
func (f *fakeNet) withStream(t *testing.T) (a, b *control, stream net.Conn) {
	t.Helper()
	a, b = f.listen(t, 0, withSecret), f.listen(t, 1, withSecret)
	connect(t, a, b)
	l, err := b.ListenService("s")
	must(t, err)
	stream, _ = openStream(t, a, b, l)
	return a, b, stream
}

func TestTimeUntilEvictedStreamsEnd(t *testing.T) {
	changeSecret := func(m, _ *control) error { return m.SetSecrets([]string{nextSecret}) }
	disconnect := func(m, peer *control) error { return cutLink(m, peer.Self()) }
	stay := func(_, _ *control) {}
	dropLink := func(_, peer *control) { breakLinks(peer) }
	pretendToLeave := func(m, peer *control) {
		l := peer.peer(m.id()).Link
		l.Control(wire.TypeDrain, nil)
		synctest.Wait()
		l.Control(wire.TypeEnd, nil)
		l.Control(wire.TypeClose, wire.EncodeRefusal(refuse(contract.CodeLeft, "")))
	}

	for _, tt := range []struct {
		name   string
		before func(m, peer *control)
		evict  func(m, peer *control) error
		want   time.Duration
	}{
		{name: "new secret", before: stay, evict: changeSecret, want: 10 * time.Second},
		{name: "new secret after the link has ended", before: dropLink, evict: changeSecret, want: 2 * time.Minute},
		{name: "new secret after the peer has said that it leaves", before: pretendToLeave, evict: changeSecret, want: 2 * time.Minute},
		{name: "Disconnect", before: stay, evict: disconnect, want: 0},
		{name: "Disconnect after the link has ended", before: dropLink, evict: disconnect, want: 0},
		{name: "Disconnect after the peer has said that it leaves", before: pretendToLeave, evict: disconnect, want: 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fake := newFakeNet()
				m, peer, stream := fake.withStream(t)
				time.Sleep(time.Second + time.Millisecond) // just after a check of the links
				tt.before(m, peer)
				synctest.Wait()
				if peerCount(m) == 0 {
					fake.Cut(hostIP(0), hostIP(1)) // so that the peer can't end the stream
				}

				must(t, tt.evict(m, peer))
				wantEndAfter(t, stream, tt.want-time.Second, tt.want)
				if peerCount(m) > 0 {
					t.Error("the peer is still linked")
				}
			})
		})
	}
}

func TestMemberThatExceedsALimitLosesItsLink(t *testing.T) {
	report := make([]byte, 512<<10) // padded with fields of a later version
	copy(report, wire.Nodes{{9}: "10.0.0.99:4370"}.Encode())
	longer := slices.Concat(report, []byte{0})
	message := wire.Append(nil, wire.TypeMessage, append([]byte("\x01s\x00\x00"), make([]byte, 64<<10)...))

	for _, tt := range []struct {
		name   string
		frames []byte
		times  int
		links  int
	}{
		{name: "a report of 512 KiB", frames: wire.Append(nil, wire.TypePeers, report), times: 1, links: 1},
		{name: "a report with one more byte", frames: wire.Append(nil, wire.TypePeers, longer), times: 1, links: 0},
		{name: "messages within the credit", frames: message, times: 16, links: 1},
		{name: "33 MiB of messages without credit", frames: message, times: 33 * 16, links: 0},
		{name: "a malformed frame", frames: wire.Append(nil, wire.TypePeers, []byte("short")), times: 1, links: 0},
	} {
		t.Run(tt.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fake := newFakeNet()
				m := fake.listen(t, 0, withSecret)
				m.Handle("s", func(context.Context, Message) { <-t.Context().Done() })
				s, err := authenticate(t, m, fake.rawConn(t, 1, m))
				must(t, err)
				must(t, s.AskForLink(helloOfHost(1)))

				for range tt.times {
					_, _ = s.Conn.Write(tt.frames) // fails once the link has ended
				}
				synctest.Wait()
				if got := peerCount(m); got != tt.links {
					t.Errorf("there are %d links, want %d", got, tt.links)
				}
			})
		})
	}
}

// A member claims the address or the instance of a node that has just fallen silent.
func TestTimeUntilASilentNodeIsReplaced(t *testing.T) {
	const roundTrip = 100 * time.Millisecond
	for name, claim := range map[string]func(h *wire.Hello, holder *control){
		"address":  func(h *wire.Hello, holder *control) { h.Node = holder.Self() },
		"instance": func(h *wire.Hello, holder *control) { h.Instance = holder.id() },
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fake := newFakeNet()
				fake.SetDelay(roundTrip / 2)
				m, holder := fake.listen(t, 0, withSecret), fake.listen(t, 1, withSecret)
				connect(t, m, holder)
				time.Sleep(time.Minute) // pings measure the round trip
				hello := helloOfHost(2)
				claim(hello, holder)

				fake.Cut(hostIP(0), hostIP(1))
				s, err := authenticate(t, m, fake.rawConn(t, 2, m))
				must(t, err)
				began := time.Now()
				must(t, s.AskForLink(hello))
				waited := time.Since(began) - roundTrip // of the hello and the welcome
				if want := time.Second + 4*roundTrip; waited != want {
					t.Errorf("the mesh has waited for %s, want %s", waited, want)
				}
			})
		})
	}
}
