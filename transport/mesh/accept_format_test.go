package mesh

import (
	"io"
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// These tests speak to an insecure mesh byte by byte. Package specpeer does the same for links.

// proveByHand dials m from the first host, sends the proof for a kind of connection, and reads the answer.
func proveByHand(t *testing.T, network *FakeNet, m *control, kind string) net.Conn {
	t.Helper()
	conn := testutil.MustGet(network.host(hostIP(1)).dial(t.Context(), m.Self().Addr(), false))
	t.Cleanup(func() { conn.Close() })
	testutil.Must(t, conn.SetDeadline(time.Now().Add(time.Minute)))
	testutil.Must(t, writeFrame(conn, 1, []byte(kind), make([]byte, 32)))
	if frame, _, err := wire.Read(conn, wire.MaxHello); frame != 2 || err != nil {
		t.Fatalf("got type %d, %v; want an answer", frame, err)
	}
	return conn
}

func TestOpeningOfAStreamIsFixed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := NewFakeNet()
		a, b := network.Listen(t, 1, nil), network.Listen(t, 2, nil)
		testutil.Must(t, a.Connect(t.Context(), b.Self()))
		l := testutil.MustGet(b.ListenService("echo"))
		defer l.Close()
		go func() {
			if conn, err := l.Accept(); err == nil {
				defer conn.Close()
				io.CopyN(conn, conn, 4)
			}
		}()

		conn, from, to := proveByHand(t, network, b, "S"), a.id(), b.id()
		testutil.Must(t, writeFrame(conn, 14, from[:], to[:], make([]byte, 32), []byte("\x04echo")))
		testutil.MustGet(io.WriteString(conn, "data"))
		const want = "\x04\x00\x00\x00\x00\x00" + "data"
		if got, err := io.ReadAll(conn); string(got) != want {
			t.Errorf("got %q, %v; earlier releases send %q", got, err, want)
		}
	})
}

func TestAnswerToAnObserverIsFixed(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		network := NewFakeNet()
		a, b := network.Listen(t, 1, nil), network.Listen(t, 2, nil)
		testutil.Must(t, a.Connect(t.Context(), b.Self()))
		synctest.Wait()

		id := a.id()
		want := "\x0b\x00\x00\x00\x00\x23" + "\x00\x01" + "\x00\x1f" + string(id[:]) + "\x00\x0d10.0.0.1:4370"
		if got, err := io.ReadAll(proveByHand(t, network, b, "O")); string(got) != want {
			t.Errorf("got %q, %v; earlier releases send %q", got, err, want)
		}
	})
}
