package auth

import (
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"testing/synctest"

	"github.com/libcluster-go/cluster/internal/testkit/testutil"
	"github.com/libcluster-go/cluster/transport/mesh/internal/socket"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// The test dials each kind of connection as SPEC.md describes it. The vectors can't show what is exported from TLS.
func TestHandshakeIsFixed(t *testing.T) {
	const secret = "correct horse battery staple"
	acceptor := testutil.MustGet(New([]string{secret}, nil))
	key := testutil.MustGet(hkdf.Key(sha256.New, []byte(secret), nil, "cluster mesh proof v1", 32))
	prove := func(text string) string {
		mac := hmac.New(sha256.New, key)
		mac.Write([]byte(text))
		return string(mac.Sum(nil))
	}

	for letter, want := range map[string]Kind{"L": Link, "S": Stream, "C": ReverseDial, "O": Observer} {
		synctest.Test(t, func(t *testing.T) {
			var accepting sync.WaitGroup
			defer accepting.Wait()
			ours, theirs := net.Pipe()
			defer ours.Close()
			accepting.Go(func() {
				defer theirs.Close()
				s, err := acceptor.Server(t.Context(), socket.NewConn(t.Context(), theirs),
					func(Kind) *wire.Hello { return &wire.Hello{} })
				if err != nil || s.Kind != want {
					t.Errorf("%s: the acceptor got %+v, %v; want the kind %c", letter, s, err, want)
				}
			})

			conn := tls.Client(ours, &tls.Config{
				MinVersion: tls.VersionTLS13, NextProtos: []string{"libcluster/1"},
				InsecureSkipVerify: true, //nolint:gosec // the proofs authenticate both sides
			})
			testutil.Must(t, conn.HandshakeContext(t.Context()))
			state := conn.ConnectionState()
			ekm := string(testutil.MustGet(state.ExportKeyingMaterial("EXPORTER-cluster-mesh-v1", []byte(letter), 32)))

			proof := prove("D" + letter + ekm)
			_, err := io.WriteString(conn, "\x01\x00\x00\x00\x00\x21"+letter+proof)
			testutil.Must(t, err)
			frame, answer, err := wire.Read(conn, wire.MaxHello)
			if frame != 2 || !strings.HasPrefix(string(answer), prove("A"+letter+ekm+proof)) {
				t.Errorf("%s: got type %d with %x, %v; want an answer that begins with proof_A", letter, frame, answer, err)
			}
		})
	}
}

func TestProofWithoutASecretIsFixed(t *testing.T) {
	if got := new(Session).proof(nil, "D", nil); string(got) != strings.Repeat("\x00", 32) {
		t.Errorf("got %x; earlier releases send 32 zero bytes", got)
	}
}
