package mesh

import (
	"crypto/tls"
	"errors"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

// certifiedPair links two nodes, and opens a stream from the first to the second.
func certifiedPair(t *testing.T, first, second *tls.Config) (a, b *Mesh, stream net.Conn) {
	t.Helper()
	first.ServerName, second.ServerName = "node", "node"
	fake := newFakeNet()
	a, b = fake.listen(t, 0, withTLS(first)), fake.listen(t, 1, withTLS(second))
	connect(t, a, b)

	l, err := b.ListenService("s")
	must(t, err)
	stream, _ = openStream(t, a, b, l)
	return a, b, stream
}

// wantEvicted checks that a has neither a link nor a stream with b, and that b can't come back.
func wantEvicted(t *testing.T, a, b *Mesh, stream net.Conn) {
	t.Helper()
	if _, err := stream.Write([]byte{0}); err == nil || peerCount(a) > 0 {
		t.Errorf("got %d peers and write error %v, want no peers and an error", peerCount(a), err)
	}

	for _, err := range []error{a.Connect(t.Context(), b.Self()), b.Connect(t.Context(), a.Self())} {
		if codeOf(err) != CodeTLS {
			t.Errorf("linking again: got %v, want code %s", err, CodeTLS)
		}
	}
}

// The certificates in these tests are valid for an hour.
func TestExpiredCertificateEndsLinkAndStreams(t *testing.T) {
	for _, name := range []string{"dialler", "acceptor", "authority", "custom verification", "stream without a link"} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				oldCA := newAuthority(t)
				expiring := oldCA.config(t, "node")
				time.Sleep(59 * time.Minute)
				if name == "authority" {
					expiring = oldCA.config(t, "node")
				}
				newCA := newAuthority(t)
				valid := newCA.config(t, "node")
				oldCA.pool.AddCert(newCA.cert)
				newCA.pool.AddCert(oldCA.cert)

				first, second := valid, expiring
				switch name {
				case "dialler":
					first, second = expiring, valid
				case "custom verification":
					valid.InsecureSkipVerify, valid.ClientCAs = true, nil
					valid.VerifyConnection = func(tls.ConnectionState) error { return nil }
				}
				a, b, stream := certifiedPair(t, first, second)

				time.Sleep(59 * time.Second)
				wantFull(t, "a second before the expiry", []*Mesh{a, b})
				if name == "stream without a link" {
					breakLinks(a)
				}
				must(t, stream.SetDeadline(time.Time{}))

				time.Sleep(2 * time.Second)
				wantEvicted(t, a, b, stream)
			})
		})
	}
}

func TestRenewedCertificateLinksAgain(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := newAuthority(t)
		var current atomic.Pointer[tls.Certificate]
		current.Store(new(ca.certificate(t, "node")))
		time.Sleep(59 * time.Minute)

		next := newAuthority(t)
		next.pool.AddCert(ca.cert)
		renewing := next.config(t, "node")
		renewing.GetCertificate = func(*tls.ClientHelloInfo) (*tls.Certificate, error) { return current.Load(), nil }
		a, b, _ := certifiedPair(t, next.config(t, "node"), renewing)
		events := a.Events(t.Context())

		current.Store(new(next.certificate(t, "node")))
		time.Sleep(61 * time.Second)
		if down := nextDown(t, events); down.Reason != ReasonExpired {
			t.Errorf("got reason %q, want %q", down.Reason, ReasonExpired)
		}
		connect(t, a, b)
	})
}

// This test follows the procedure in SECURITY.md.
func TestEvictingACertificate(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ca := newAuthority(t)
		good, stolen := ca.config(t, "node"), ca.config(t, "node")
		var revoked atomic.Bool
		good.VerifyConnection = func(state tls.ConnectionState) error {
			if revoked.Load() && state.PeerCertificates[0].Equal(stolen.Certificates[0].Leaf) {
				return errors.New("revoked")
			}
			return nil
		}
		a, b, stream := certifiedPair(t, good, stolen)

		revoked.Store(true)
		must(t, cutLink(a, b.Self()))
		synctest.Wait()
		wantEvicted(t, a, b, stream)
	})
}
