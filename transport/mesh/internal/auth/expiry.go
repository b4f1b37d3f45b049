package auth

import (
	"crypto/tls"
	"crypto/x509"
	"slices"
	"time"
)

// Expired reports whether the certificate that the peer showed in the handshake has expired. It
// is false in a mesh without certificates.
func (s *Session) Expired() bool {
	return s.auth.certificates && time.Now().Add(s.clockOffset).After(s.NotAfter)
}

// Certificate returns the peer's certificate, or nil in a mesh without certificates. It may be
// called from any goroutine.
func (s *Session) Certificate() *x509.Certificate { return s.certificate.Load() }

// noteExpiry prepares Expired. It reads tls.Config.Time only now, because Expired is called
// under locks.
func (s *Session) noteExpiry(config *tls.Config) {
	if !s.auth.certificates {
		return
	}

	s.NotAfter = notAfter(s.State())
	s.certificate.Store(s.State().PeerCertificates[0])
	if config.Time != nil {
		s.clockOffset = time.Until(config.Time())
	}
}

// notAfter returns the time until which the peer's certificate is valid. A chain expires with its
// earliest certificate, and one valid chain is enough.
func notAfter(state tls.ConnectionState) (latest time.Time) {
	if len(state.VerifiedChains) == 0 { // VerifyConnection has decided, by a chain that we don't know
		return state.PeerCertificates[0].NotAfter
	}

	for _, chain := range state.VerifiedChains {
		first := slices.MinFunc(chain, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
		if first.NotAfter.After(latest) {
			latest = first.NotAfter
		}
	}
	return latest
}
