package memberlist

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"net/netip"
	"slices"
	"time"

	swim "github.com/hashicorp/memberlist"
	"github.com/libcluster-go/cluster/internal/secret"
	"github.com/libcluster-go/cluster/transport"
)

const defaultPort = 4370 // that of a mesh, so a strategy lists the same nodes

// Config sets up a [Transport]. Only Secrets is required.
type Config struct {
	// Secrets encrypt everything that nodes send. They can be those of a mesh: each has
	// at least 16 bytes, of which 8 are different. A node encrypts with the first, and
	// accepts all. See [Transport.SetSecrets] for how to change them.
	Secrets []string

	// Settings may change the settings of memberlist, such as BindAddr, BindPort,
	// AdvertiseAddr, or Label, which keeps clusters apart. They are those of its
	// DefaultLANConfig, except that the port is 4370, TCPTimeout is 5 s, and compression
	// is off. Name, Keyring, Delegate and Events are overwritten. Nil changes nothing.
	Settings func(c *swim.Config)

	// Handler receives the messages of the other nodes, one at a time. While it runs, 256
	// further ones wait; the rest is dropped. It must not call Close, which waits for it.
	// Nil drops all.
	Handler func(from transport.Node, data []byte)

	// LookUp resolves a host name; network is "ip". Nil means that of
	// [net.DefaultResolver].
	LookUp func(ctx context.Context, network, host string) ([]netip.Addr, error)

	// Logger takes the log. Lines of memberlist itself have level Debug. Nil means
	// [slog.Default].
	Logger *slog.Logger
}

func (c *Config) settings() *swim.Config {
	s := swim.DefaultLANConfig()
	s.BindPort, s.AdvertisePort = defaultPort, defaultPort
	s.TCPTimeout = 5 * time.Second // as long as the supervisor waits for a call
	s.EnableCompression = false    // it allocates 64 KiB for each packet, however small
	s.Logger = slog.NewLogLogger(c.Logger.Handler(), slog.LevelDebug)
	if c.Settings != nil {
		c.Settings(s)
	}
	return s
}

// SetSecrets replaces [Config.Secrets] while the node runs. All nodes encrypt with their
// first secret, so changing it takes three steps, each on every node before the next one:
// [old, new], [new, old], [new]. A mesh needs only the last two.
func (t *Transport) SetSecrets(secrets []string) error {
	t.rotation.Lock()
	defer t.rotation.Unlock()
	if len(secrets) == 0 {
		return errors.New("memberlist: there are no secrets; give every node the same one, such as the output of `openssl rand -base64 32`")
	}
	var keys [][]byte
	for i, s := range secrets {
		if err := secret.Check(s); err != nil {
			return fmt.Errorf("memberlist: secret number %d %w", i+1, err)
		}
		key := sha256.Sum256([]byte("libcluster-go memberlist " + s)) // a mesh may have the same secret
		keys = append(keys, key[:])
	}
	// Only the first key may ever encrypt, because other nodes may not know the rest yet.
	errs := []error{t.keys.AddKey(keys[0]), t.keys.UseKey(keys[0])}
	// Keys are removed from the end, because RemoveKey shifts a slice that memberlist reads
	// without a lock.
	unwanted := func(old []byte) bool {
		return !slices.ContainsFunc(keys, func(k []byte) bool { return bytes.Equal(k, old) })
	}
	for ring := t.keys.GetKeys(); slices.ContainsFunc(ring, unwanted); ring = ring[:len(ring)-1] {
		errs = append(errs, t.keys.RemoveKey(ring[len(ring)-1]))
	}
	for _, k := range keys[1:] {
		errs = append(errs, t.keys.AddKey(k))
	}
	return errors.Join(errs...)
}
