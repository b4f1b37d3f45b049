package auth

import (
	"crypto/tls"
	"crypto/x509"
	"math/rand/v2"
	"slices"
	"time"
)

const (
	// MinRenewalInterval is the shortest time between two attempts to renew a link's certificates.
	MinRenewalInterval = time.Second
	// maxRenewalInterval is the longest time between two attempts, so that an alert ends soon after a renewal.
	maxRenewalInterval = time.Hour
)

// A credential is a certificate that a peer has proved. It is never modified.
type credential struct {
	leaf  *x509.Certificate
	chain []*x509.Certificate // the leaf and its authorities, in the order in which they expire
	skew  time.Duration       // how far this machine's clock is ahead of tls.Config.Time
}

// expires returns when the certificate or its chain expires, on this machine's clock.
func (c *credential) expires() time.Time { return c.chain[0].NotAfter.Add(c.skew) }

// lastTenth returns when a certificate of the chain enters the last tenth of its life, on this machine's clock.
func (c *credential) lastTenth(cert *x509.Certificate) time.Time {
	return cert.NotAfter.Add(c.skew - lifetime(cert)/10)
}

func lifetime(cert *x509.Certificate) time.Duration { return cert.NotAfter.Sub(cert.NotBefore) }

// Certificate returns the peer's certificate, or nil in a mesh without certificates. Like NotAfter
// and Expired, it may be called from any goroutine.
func (s *Session) Certificate() *x509.Certificate {
	if c := s.credential.Load(); c != nil {
		return c.leaf
	}
	return nil
}

// NotAfter returns when the peer's certificate or its chain expires. The mesh must have certificates.
func (s *Session) NotAfter() time.Time { return s.credential.Load().chain[0].NotAfter }

// MostUrgent returns the certificate of the peer's latest chain that must be renewed first, or nil in a mesh without
// certificates. soon reports that it is in the last tenth of its life. Such a certificate comes before one that
// expires earlier, or else short-lived certificates would hide the end of their authority.
func (s *Session) MostUrgent() (cert *x509.Certificate, soon bool) {
	c := s.latest.Load()
	if c == nil {
		return nil, false
	}

	for _, cert := range c.chain {
		if time.Now().After(c.lastTenth(cert)) {
			return cert, true
		}
	}
	return c.chain[0], false
}

// Expired reports whether the peer's certificate has expired. A stream also counts the certificate
// of its link, which can be renewed. Expired is false in a mesh without certificates.
func (s *Session) Expired() bool {
	c := s.credential.Load()
	return c != nil && time.Now().After(c.expires()) && (s.Link == nil || s.Link.Expired())
}

// Renew gives a link the certificate of a later handshake with the same peer, if that lasts longer.
// Renew and RenewalDue must not be called concurrently.
func (s *Session) Renew(later *Session) {
	c := later.credential.Load()
	if c == nil {
		return
	}

	if c.expires().After(s.credential.Load().expires()) {
		s.credential.Store(c)
	}
	if old := s.latest.Swap(c); byExpiry(old.chain[0], c.chain[0]) != 0 {
		s.renewAt = time.Time{} // RenewalDue plans the next check by the new date
	}
}

// RenewalDue reports whether it is time to check for a renewed certificate. The mesh calls it regularly.
func (s *Session) RenewalDue() bool {
	c, now := s.latest.Load(), time.Now()
	if c == nil || now.Before(s.renewAt) {
		return false
	}

	if now.After(c.expires()) { // the link lives on an earlier certificate
		c = s.credential.Load()
	}
	due := !s.renewAt.IsZero() // the first call for a certificate only plans a check
	s.renewAt = now.Add(c.untilNextCheck(now))
	return due
}

// untilNextCheck returns about half of the time that is left, so that a new certificate is found however late it is
// issued. The result is random, because nodes may share a certificate.
func (c *credential) untilNextCheck(now time.Time) time.Duration {
	fifth := min(max(c.expires().Sub(now)/5, 1), maxRenewalInterval/3)
	wait := 2*fifth + rand.N(fifth)

	// One check comes just before the warning, which must not be about a certificate that has been replaced.
	for _, cert := range c.chain {
		margin := max(min(lifetime(cert)/200, time.Minute), MinRenewalInterval)
		if left := c.lastTenth(cert).Sub(now); left > 2*margin {
			wait = min(wait, left-margin-rand.N(margin))
		}
	}
	return max(wait, MinRenewalInterval)
}

// noteCertificate keeps the certificate of a handshake. It keeps the skew too, because Expired is called under locks,
// and so can't call tls.Config.Time.
func (s *Session) noteCertificate(skew time.Duration) {
	if !s.auth.certificates {
		return
	}

	state := s.State()
	c := &credential{leaf: state.PeerCertificates[0], chain: longestLasting(state), skew: skew}
	s.credential.Store(c)
	s.latest.Store(c)
}

// longestLasting returns the peer's chain that stays valid longest, sorted by expiry. A chain expires with its
// earliest certificate, and one valid chain is enough.
func longestLasting(state tls.ConnectionState) (best []*x509.Certificate) {
	if len(state.VerifiedChains) == 0 { // a callback has decided, by a chain that we don't know
		return state.PeerCertificates[:1]
	}

	for _, chain := range state.VerifiedChains {
		sorted := slices.SortedStableFunc(slices.Values(chain), byExpiry)
		if slices.CompareFunc(sorted, best, byExpiry) > 0 {
			best = sorted
		}
	}
	return best
}

func byExpiry(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) }
