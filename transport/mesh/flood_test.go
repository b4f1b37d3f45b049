package mesh

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"io"
	mathrand "math/rand/v2"
	"net"
	"runtime"
	"runtime/pprof"
	"strings"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"github.com/libcluster-go/cluster/internal/test/long"
	"github.com/libcluster-go/cluster/transport/mesh/internal/auth"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// During a flood of silent connections, random bytes and corrupted handshakes, a member can still
// connect. No link breaks, and no goroutine leaks.
func TestFlood(t *testing.T) {
	long.Test(t)
	const each = 1000
	attacks := rounds(each) // of each kind
	before := goleak.IgnoreCurrent()
	a, member := listen(t, nil), listen(t, nil)
	connect(t, a, member)
	events := member.Events(t.Context())
	<-events // the snapshot
	idle := runtime.NumGoroutine()
	bad := listen(t, nil)

	silent := make([]net.Conn, 0, each)
	for i := range each {
		silent = append(silent, dialFrom(t, i, a))
	}
	var flood sync.WaitGroup
	started, finished := make(chan struct{}), make(chan struct{})
	once := sync.OnceFunc(func() { close(started) })
	for w := range 4 {
		flood.Go(func() {
			for i := w; i < attacks; i += 4 {
				sendRandom(dialFrom(t, i, a))
				sendMutated(bad, dialFrom(t, i, a), i%2 == 0)
				if i > attacks/10 {
					once()
				}
			}
		})
	}
	go func() { defer close(finished); flood.Wait() }()

	<-started
	good := listen(t, nil)
	ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
	defer cancel()
	if err := good.Connect(ctx, a.Self()); err != nil {
		t.Errorf("Connect during the flood: %v", err)
	}
	<-finished
	for _, c := range silent {
		_ = c.Close()
	}
	for len(events) > 0 {
		if e, ok := (<-events).(PeerDown); ok {
			t.Errorf("a member's link flapped: %+v", e)
		}
	}

	closeAll := func(meshes ...*control) {
		for _, m := range meshes {
			if err := m.Close(); err != nil {
				t.Error(err)
			}
		}
	}

	closeAll(good, bad) // bad may be linked, because some flipped bits lie beyond the handshake
	waitForGoroutines(t, idle)
	closeAll(a, member)
	goleak.VerifyNone(t, before)
}

// waitForGoroutines waits until the number of goroutines is back to idle. A connection's goroutines
// must end with it, not with the mesh.
func waitForGoroutines(t *testing.T, idle int) {
	t.Helper()
	timeout := time.After(testTimeout)
	for ticker := time.NewTicker(10 * time.Millisecond); runtime.NumGoroutine() > idle; {
		select {
		case <-ticker.C:
		case <-timeout:
			var stacks strings.Builder
			_ = pprof.Lookup("goroutine").WriteTo(&stacks, 1)
			t.Fatalf("got %d goroutines, want at most %d as before the flood:\n%s", runtime.NumGoroutine(), idle, &stacks)
		}
	}
}

// dialFrom connects from one of 127.0.0.2 to 127.0.0.9 where the OS has them.
func dialFrom(t *testing.T, i int, to *control) net.Conn {
	t.Helper()
	d := net.Dialer{LocalAddr: &net.TCPAddr{IP: net.IPv4(127, 0, 0, byte(2+i%8))}}
	conn, err := d.DialContext(t.Context(), "tcp", to.Addr().String())
	if err != nil {
		conn, err = new(net.Dialer).DialContext(t.Context(), "tcp", to.Addr().String())
	}
	if err != nil {
		t.Error(err)
		conn, _ = net.Pipe()
		_ = conn.Close()
	}
	return conn
}

func sendRandom(conn net.Conn) {
	defer conn.Close()
	b := make([]byte, mathrand.IntN(2048))
	_, _ = rand.Read(b)
	_, _ = conn.Write(b)
}

// sendMutated performs a handshake with one flipped bit, in the TLS records or in the frames
// inside.
func sendMutated(m *control, raw net.Conn, inside bool) {
	defer raw.Close()
	_ = raw.SetDeadline(time.Now().Add(100 * time.Millisecond)) // a wrong length makes both sides wait
	records := raw
	if !inside {
		records = &bitFlipper{Conn: raw, at: mathrand.IntN(2000)}
	}
	conn := tls.Client(records, &tls.Config{InsecureSkipVerify: true, NextProtos: []string{auth.ALPN}})
	if conn.HandshakeContext(context.Background()) != nil {
		return
	}
	frames := net.Conn(conn)
	if inside {
		frames = &bitFlipper{Conn: conn, at: mathrand.IntN(200)}
	}
	_ = writeFrame(frames, wire.TypeProof, []byte{byte(auth.Link)}, proofFor(conn, testSecret, "D", nil))
	if t, _, err := wire.Read(conn, wire.ProofSize+wire.MaxHello); err != nil || t != wire.TypeAnswer {
		return
	}
	_ = writeFrame(frames, wire.TypeHello, m.self.Load().Encode())
	_ = conn.CloseWrite()
	_, _ = io.Copy(io.Discard, conn)
}

// A bitFlipper flips one bit in the written data. at is the offset of that byte.
type bitFlipper struct {
	net.Conn
	at int
}

func (f *bitFlipper) Write(b []byte) (int, error) {
	if f.at >= 0 && f.at < len(b) {
		b = append([]byte(nil), b...)
		b[f.at] ^= 1 << mathrand.IntN(8)
	}
	f.at -= len(b)
	return f.Conn.Write(b)
}
