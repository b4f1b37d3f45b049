package testutil

import (
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
)

// Certificate returns a certificate with a new key, and with its Leaf set. A nil issuer makes it self-signed.
// The template needs no serial number. Certificate panics if the template is invalid.
func Certificate(template *x509.Certificate, issuer *tls.Certificate) tls.Certificate {
	key := MustGet(ecdsa.GenerateKey(elliptic.P256(), rand.Reader))
	if issuer == nil {
		issuer = &tls.Certificate{Leaf: template, PrivateKey: key}
	}
	der := MustGet(x509.CreateCertificate(rand.Reader, template, issuer.Leaf, key.Public(), issuer.PrivateKey))
	return tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: MustGet(x509.ParseCertificate(der))}
}

// PEM encodes a result of [Certificate] for a file or for another process.
func PEM(c tls.Certificate) (cert, key []byte) {
	der := MustGet(x509.MarshalECPrivateKey(c.PrivateKey.(*ecdsa.PrivateKey)))
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: c.Leaf.Raw}),
		pem.EncodeToMemory(&pem.Block{Type: "EC PRIVATE KEY", Bytes: der})
}
