// Package secret checks the secrets that the nodes of a cluster share.
package secret

import "fmt"

// A secret needs at least MinBytes bytes, of which MinDistinct are different.
const (
	MinBytes    = 16
	MinDistinct = 8
)

// Check returns an error if an attacker who has recorded a packet or a handshake could
// guess the secret. The error's text is meant to follow the name of a field, as in
// "Secrets[0] has 5 bytes", and doesn't contain the secret.
func Check(s string) error {
	if len(s) < MinBytes {
		return fmt.Errorf("has %d bytes; want at least %d", len(s), MinBytes)
	}
	distinct := map[byte]bool{}
	for _, b := range []byte(s) {
		distinct[b] = true
	}
	if len(distinct) < MinDistinct {
		return fmt.Errorf("has %d different bytes; want at least %d", len(distinct), MinDistinct)
	}
	return nil
}
