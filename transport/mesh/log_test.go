package mesh

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/test/long"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// A logRecorder records log lines. If each isn't nil, it is called before every line.
type logRecorder struct {
	slog.Handler
	each func()

	mu  *sync.Mutex
	out *bytes.Buffer
}

func newLogRecorder(each func()) *logRecorder {
	b := &logRecorder{each: each, mu: &sync.Mutex{}, out: &bytes.Buffer{}}
	b.Handler = slog.NewTextHandler(b.out, &slog.HandlerOptions{Level: slog.LevelDebug})
	return b
}

func (b *logRecorder) Handle(ctx context.Context, r slog.Record) error {
	if b.each != nil {
		b.each()
	}
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.Handler.Handle(ctx, r)
}

// lines counts the lines that contain all of the parts.
func (b *logRecorder) lines(parts ...string) (n int) {
	b.mu.Lock()
	defer b.mu.Unlock()
lines:
	for l := range strings.Lines(b.out.String()) {
		for _, p := range parts {
			if !strings.Contains(l, p) {
				continue lines
			}
		}
		n++
	}
	return n
}

// Each kind of bad connection is logged once, and existing links are unaffected.
func TestRefusalsAreLoggedOnce(t *testing.T) {
	t.Parallel()
	const times = 3
	logs := newLogRecorder(nil)
	a := listen(t, func(c *Config) { c.Logger = slog.New(logs) })
	good := listen(t, nil)
	connect(t, good, a)
	events := a.Events(t.Context())
	<-events // the snapshot

	secret := listen(t, func(c *Config) { c.Secrets = []string{"another horse battery staple"} })
	theirs := newLogRecorder(nil)
	cluster := listen(t, func(c *Config) { c.Cluster, c.Logger = "other", slog.New(theirs) })
	for range times {
		for _, m := range []*control{secret, cluster} {
			ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
			if m.Connect(ctx, a.Self()) == nil {
				t.Error("Connect with the wrong secret or cluster succeeded")
			}
			cancel()
		}
		sendAndRead(t, a, "GET / HTTP/1.1\r\nHost: a\r\n\r\n")
		sendAndRead(t, a, "\x00\x01\x02 garbage")
	}

	select {
	case e := <-events:
		t.Errorf("unexpected event: %+v", e)
	default:
	}

	// A refusal is logged after its connection is closed, and not at all once Close is called.
	eventually(t, "two refusals", func() bool { return logs.lines("refused a connection", "error=") >= 2 })
	must(t, a.Close())
	for cause, level := range map[error]string{contract.ErrWrongSecret: "level=INFO", wire.ErrProtocol: "level=WARN"} {
		if n := logs.lines(level, cause.Error()); n != 1 {
			t.Errorf("%q was logged %d times, want once:\n%s", cause, n, logs.out)
		}
	}

	must(t, cluster.Close())
	for side, b := range map[string]*logRecorder{"acceptor": logs, "dialler": theirs} {
		if b.lines("its_cluster=", "this_cluster=", "=other") != 1 {
			t.Errorf("%s: want one log line with both cluster names, got:\n%s", side, b.out)
		}
	}
}

// A node with the secrets "new, old" first offers the new one to a node that has only the old one.
func TestChangingTheSecretCausesNoWarning(t *testing.T) {
	t.Parallel()
	logs := newLogRecorder(nil)
	old := listen(t, func(c *Config) { c.Logger = slog.New(logs) })
	both := listen(t, func(c *Config) { c.Secrets = append([]string{NewSecret()}, c.Secrets...) })
	connect(t, both, old)

	eventually(t, "the refusal", func() bool { return logs.lines("wrong secret") > 0 })
	must(t, old.Close())
	if logs.lines("level=WARN") > 0 {
		t.Errorf("got warnings:\n%s", logs.out)
	}
}

// Health checks, duplicate dials and dials of this node aren't logged, and don't hide real
// problems.
func TestRoutineConnectionsAreNotLogged(t *testing.T) {
	t.Parallel()
	logs := newLogRecorder(nil)
	a := listen(t, func(c *Config) { c.Logger, c.HandshakeTimeout = slog.New(logs), time.Second })
	b := listen(t, nil)
	connect(t, b, a)
	for _, reset := range []bool{false, true} {
		conn, err := net.Dial("tcp", a.Addr().String())
		must(t, err)
		if reset {
			_ = conn.(*net.TCPConn).SetLinger(0) //nolint:forcetypeassert // the type is known
		}
		_ = conn.Close()
	}
	if err := dialAt(t.Context(), b, a.Addr().String()); err != nil {
		t.Errorf("duplicate dial: %v", err)
	}

	r := startRelay(t, a.Addr().String(), nil)
	if err := dialAt(t.Context(), a, r.addr()); !errors.Is(err, transport.ErrSelf) {
		t.Errorf("dial of itself: got %v, want ErrSelf", err)
	}
	sendAndRead(t, a, "") // until the handshake times out
	sendAndRead(t, a, "GET / HTTP/1.1\r\nHost: a\r\n\r\n")
	eventually(t, "two warnings", func() bool { return logs.lines("level=WARN") >= 2 })
	must(t, a.Close())
	for _, cause := range []string{contract.ErrHandshakeTimeout.Error(), wire.ErrProtocol.Error()} {
		if n := logs.lines("level=WARN", cause); n != 1 {
			t.Errorf("%q was logged %d times, want once", cause, n)
		}
	}
	if n := logs.lines("level=WARN"); n != 2 {
		t.Errorf("got %d warnings, want 2:\n%s", n, logs.out)
	}
}

// sendAndRead writes to the port, and reads until the connection is closed.
func sendAndRead(t *testing.T, m *control, text string) {
	t.Helper()
	conn, err := net.Dial("tcp", m.Addr().String())
	must(t, err)
	defer conn.Close()
	_, _ = conn.Write([]byte(text))
	for b := make([]byte, 256); err == nil; {
		_, err = conn.Read(b)
	}
}

// The logger is never called under a lock.
func TestLoggerMayCallTheMesh(t *testing.T) {
	t.Parallel()
	var m *control
	ready := make(chan struct{})
	logs := newLogRecorder(func() {
		<-ready
		_ = m.Peers()
		_ = cutLink(m, "10.0.0.1:1")
		_ = m.Handle("s", nil)
	})

	m = listen(t, func(c *Config) { c.Logger = slog.New(logs) })
	close(ready)
	connect(t, m, listen(t, nil))
	must(t, m.Close())
	for _, line := range []string{"dialled=true", "reason=closed"} {
		if logs.lines(line) != 1 {
			t.Errorf("want one log line with %q, got:\n%s", line, logs.out)
		}
	}
}

func TestLosingTheLastPeerIsNotLoggedAsAgreement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		net, logs := newFakeNet(), newLogRecorder(nil)
		a, b := net.listen(t, 0, func(c *Config) { c.Logger = slog.New(logs) }), net.listen(t, 1, nil)
		connect(t, a, b)
		connect(t, b, net.listen(t, 2, nil))
		time.Sleep(time.Minute)

		must(t, b.Close())
		time.Sleep(time.Minute)
		if logs.lines("level=WARN", string(b.Self())) > 0 {
			t.Errorf("the warning names a node that has all of its links:\n%s", logs.out)
		}
		if logs.lines("level=WARN", "apart=") != 1 || logs.lines("level=INFO") != logs.lines("listen=") {
			t.Errorf("want only the disagreement:\n%s", logs.out)
		}
	})
}

// TLS quotes the protocols that a client has offered, and the names in a server's certificate.
func TestStrangersCannotFillTheLog(t *testing.T) {
	long.Test(t)
	synctest.Test(t, func(t *testing.T) {
		logs, fake, ca := newLogRecorder(nil), newFakeNet(), newAuthority(t)
		ours := ca.config(t, "node")
		ours.ServerName = "node"
		m := fake.listen(t, 0, func(c *Config) { c.TLS, c.Logger = ours, slog.New(logs) })

		protocols := slices.Repeat([]string{strings.Repeat("\x1b", 255)}, 200)
		for i := range 300 {
			conn := tls.Client(fake.rawConn(t, 1+i, m), &tls.Config{ServerName: "node", NextProtos: protocols})
			if conn.Handshake() == nil {
				t.Fatal("the handshake has worked")
			}
		}
		synctest.Wait()
		if lines := logs.lines("level=WARN", "error="); lines != 256 || logs.out.Len() > lines*2<<10 {
			t.Errorf("got %d lines with %d bytes; want 256 of at most 2 KiB", lines, logs.out.Len())
		}

		stranger := fake.listen(t, 999, withTLS(ca.config(t, strings.Repeat("\x1b", 50_000))))
		err := m.Connect(t.Context(), stranger.Self())
		if text := fmt.Sprint(err); codeOf(err) != contract.CodeTLS || len(text) > 2<<10 || strings.Contains(text, "\x1b") {
			t.Errorf("got %d bytes, %.200q; want a short, printable refusal", len(text), text)
		}
	})
}
