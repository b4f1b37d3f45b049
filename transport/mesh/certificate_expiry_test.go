package mesh

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"log/slog"
	"net"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/transport"
)

// certifiedPair links two nodes, and opens a stream from the first to the second.
func certifiedPair(t *testing.T, first, second *tls.Config) (a, b *control, stream net.Conn) {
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
func wantEvicted(t *testing.T, a, b *control, stream net.Conn) {
	t.Helper()
	if _, err := stream.Write([]byte{0}); err == nil || peerCount(a) > 0 {
		t.Errorf("got %d peers and write error %v, want no peers and an error", peerCount(a), err)
	}

	for _, err := range []error{a.Connect(t.Context(), b.Self()), b.Connect(t.Context(), a.Self())} {
		if codeOf(err) != contract.CodeTLS {
			t.Errorf("linking again: got %v, want code %s", err, contract.CodeTLS)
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
				wantFull(t, "a second before the expiry", []*control{a, b})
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

// renewing returns a configuration whose certificate the test can replace.
func renewing(t *testing.T, ca *authority) (*tls.Config, *atomic.Pointer[tls.Certificate]) {
	t.Helper()
	var current atomic.Pointer[tls.Certificate]
	current.Store(new(ca.certificate(t, "node")))
	return &tls.Config{
		RootCAs:              ca.pool,
		ClientCAs:            ca.pool,
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return current.Load(), nil },
	}, &current
}

func TestRenewedCertificatesKeepLinkAndStreams(t *testing.T) {
	for _, margin := range []time.Duration{30 * time.Minute, 3 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			ca := newLastingAuthority(t, 24*time.Hour)
			first, dialler := renewing(t, ca)
			time.Sleep(10 * time.Minute)
			second, acceptor := renewing(t, ca)
			a, b, stream := certifiedPair(t, first, second)
			must(t, stream.SetDeadline(time.Time{}))
			events := a.Events(t.Context())

			// Each side gets its new certificate that long before its old one expires.
			for range 2 {
				for _, current := range []*atomic.Pointer[tls.Certificate]{dialler, acceptor} {
					time.Sleep(time.Until(current.Load().Leaf.NotAfter) - margin)
					current.Store(new(ca.certificate(t, "node")))
				}
			}
			time.Sleep(margin + time.Second)

			wantNoEvents(t, events)
			if _, err := stream.Write([]byte{0}); err != nil {
				t.Fatalf("renewed %s before the expiry: %v", margin, err)
			}
			if !b.peer(a.id()).Link.Certificate().Equal(dialler.Load().Leaf) {
				t.Error("handlers still see an old certificate")
			}
		})
	}
}

func TestRenewedCertificateIsVerified(t *testing.T) {
	for _, check := range []string{"authority", "VerifyConnection", "VerifyPeerCertificate", "VerifyPeer"} {
		for dialler := range 2 {
			synctest.Test(t, func(t *testing.T) {
				ca := newLastingAuthority(t, time.Hour)
				expiring, current := renewing(t, ca)
				accepted := current.Load().Leaf
				time.Sleep(50 * time.Minute)

				strict := Config{TLS: ca.config(t, "node")}
				strict.TLS.ServerName, expiring.ServerName = "node", "node"
				verify := func(raw []byte) error {
					if !bytes.Equal(raw, accepted.Raw) {
						return errors.New("not this one")
					}
					return nil
				}
				switch check {
				case "authority":
					ca = newAuthority(t)
				case "VerifyConnection":
					strict.TLS.VerifyConnection = func(s tls.ConnectionState) error { return verify(s.PeerCertificates[0].Raw) }
				case "VerifyPeerCertificate": // like go-spiffe
					strict.TLS.InsecureSkipVerify, strict.TLS.RootCAs, strict.TLS.ClientCAs = true, nil, nil
					strict.TLS.VerifyPeerCertificate = func(raw [][]byte, _ [][]*x509.Certificate) error { return verify(raw[0]) }
				default:
					strict.VerifyPeer = func(s tls.ConnectionState, _ transport.Node) error { return verify(s.PeerCertificates[0].Raw) }
				}

				fake := newFakeNet()
				ms := []*control{
					fake.listen(t, 0, func(c *Config) { c.TLS, c.VerifyPeer = strict.TLS, strict.VerifyPeer }),
					fake.listen(t, 1, withTLS(expiring)),
				}
				connect(t, ms[dialler], ms[1-dialler])
				current.Store(new(ca.certificate(t, "node")))
				time.Sleep(10*time.Minute + time.Second)
				if end := ms[0].Snapshot().Ended[nodeAt(1).Addr()]; end.Reason != "expired" {
					t.Errorf("%s, dialled by node %d: the link's end is %+v, want expired", check, dialler, end)
				}
			})
		}
	}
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

// The certificate is valid for two hours, of which one has passed. So its last tenth begins after 48 minutes.
func TestWarningInTheLastTenthOfACertificate(t *testing.T) {
	for renewAfter, warnings := range map[time.Duration]int{46 * time.Minute: 0, 59 * time.Minute: 1} {
		synctest.Test(t, func(t *testing.T) {
			ca, logs, fake := newLastingAuthority(t, 24*time.Hour), newLogRecorder(nil), newFakeNet()
			config, current := renewing(t, ca)
			config.ServerName = "node"
			time.Sleep(40 * time.Minute)
			a := fake.listen(t, 0, func(c *Config) { withTLS(config)(c); c.Logger = slog.New(logs) })
			b := fake.listen(t, 1, withTLS(config))
			connect(t, a, b)

			time.Sleep(renewAfter - 40*time.Minute)
			current.Store(new(ca.certificate(t, "node")))
			time.Sleep(5 * time.Minute)
			if logs.lines("level=WARN", "node="+string(b.Self()), "not_after=") != warnings {
				t.Errorf("renewed after %s; want %d warnings:\n%s", renewAfter, warnings, logs.out)
			}
			link, want := a.Snapshot().Links[0], current.Load().Leaf
			if !link.NotBefore.Equal(want.NotBefore) || !link.NotAfter.Equal(want.NotAfter) {
				t.Errorf("got %+v; want the dates %s and %s", link, want.NotBefore, want.NotAfter)
			}
		})
	}
}
