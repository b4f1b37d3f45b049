package mesh

import (
	"context"
	"crypto/tls"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/internal/test/texts"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/auth"
)

// proveWithin is the time within which SetSecrets promises to evict a peer.
const proveWithin = 10 * time.Second

const nextSecret = "a secret of the second generation"

func TestRefusalNamesBothClusters(t *testing.T) {
	t.Parallel()
	a := listen(t, func(c *Config) { c.Cluster = "shop" })
	b := listen(t, func(c *Config) { c.Cluster = "chat" })
	want := fmt.Sprintf(`CLUSTER_NAME … "chat" … %s … "shop" … %s`, b.Self(), a.Self())
	if err := a.Connect(t.Context(), b.Self()); !texts.Has(fmt.Sprint(err), want) {
		t.Errorf("got %v; want %q", err, want)
	}
}

func TestRefusals(t *testing.T) {
	t.Parallel()
	tests := []struct {
		name   string
		change func(*Config)
		check  func(error) bool
	}{
		{"another secret", func(c *Config) { c.Secrets = []string{"another horse battery staple"} }, is(contract.ErrWrongSecret)},
		{"another cluster", func(c *Config) { c.Cluster = "other" }, refusedWith(contract.CodeCluster)},
		{"no TLS", func(c *Config) { c.Secrets, c.Insecure = nil, true }, func(err error) bool { return err != nil }},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			a, good, bad := listen(t, nil), listen(t, nil), listen(t, tt.change)
			connect(t, good, a)
			ctx, cancel := context.WithTimeout(t.Context(), testTimeout)
			defer cancel()
			if err := bad.Connect(ctx, a.Self()); !tt.check(err) {
				t.Errorf("Connect from the misconfigured node: got %v, want a matching refusal", err)
			}
			if err := a.Connect(ctx, bad.Self()); !tt.check(err) {
				t.Errorf("Connect to the misconfigured node: got %v, want a matching refusal", err)
			}
			if n := peerCount(a); n != 1 {
				t.Errorf("got %d peers, want 1", n)
			}
		})
	}
}

func TestSecretsRotate(t *testing.T) {
	t.Parallel()
	const next = "a secret of the second generation"
	both := listen(t, func(c *Config) { c.Secrets = []string{next, testSecret} })
	connect(t, both, listen(t, nil)) // its first secret is refused, and the second tried
	connect(t, listen(t, nil), both)
	connect(t, listen(t, func(c *Config) { c.Secrets = []string{next} }), both)
}

// rotate sets the secrets of the meshes, one per second.
func rotate(t *testing.T, meshes []*control, secrets ...string) {
	t.Helper()
	for _, m := range meshes {
		must(t, m.SetSecrets(secrets))
		time.Sleep(time.Second)
	}
}

// fullMesh starts n meshes that are all linked.
func (f *fakeNet) fullMesh(t *testing.T, n int) []*control {
	t.Helper()
	meshes := f.listenAll(t, n, withSecret)
	keepLinked(t, meshes)
	time.Sleep(5 * time.Second)
	wantFull(t, "at first", meshes)
	return meshes
}

// All nodes get [new, old] and then [new]. Afterwards, a node with only the new secret can join.
func TestRotationDropsNothing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := newFakeNet()
		meshes := net.fullMesh(t, 5)
		var events []<-chan Event
		for _, m := range meshes {
			events = append(events, m.Events(t.Context()))
		}
		rotate(t, meshes, nextSecret, testSecret)
		rotate(t, meshes, nextSecret)
		time.Sleep(time.Minute)
		wantFull(t, "after the rotation", meshes)
		wantNoEvents(t, events...)
		newcomer := net.listen(t, 5, func(c *Config) { c.Secrets = []string{nextSecret} })
		connect(t, newcomer, meshes[0])
	})
}

// A node with only the old secret is disconnected within 10 seconds, and can't reconnect.
func TestRotationEvictsAStolenSecret(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := newFakeNet()
		meshes := net.fullMesh(t, 6)
		thief, rest := meshes[5], meshes[:5]
		events := rest[0].Events(t.Context())
		rotate(t, rest, nextSecret, testSecret)
		wantFull(t, "while the old secret is valid", meshes)
		for _, m := range rest {
			must(t, m.SetSecrets([]string{nextSecret}))
		}
		synctest.Wait()
		wantFull(t, "before the deadline for proofs", meshes)
		time.Sleep(proveWithin + time.Second)
		wantFull(t, "without the thief", rest)
		if n := peerCount(thief); n != 0 {
			t.Errorf("the thief has %d peers, want 0", n)
		}
		if down := nextDown(t, events); down.Reason != ReasonSecret || down.Peer.Node != thief.Self() {
			t.Errorf("got %+v, want reason %s", down, ReasonSecret)
		}
		time.Sleep(time.Minute) // the nodes keep redialling
		wantFull(t, "a minute later", rest)
	})
}

// An answer takes longer than the interval between two challenges.
func TestRotationWithALongRoundTrip(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		net := newFakeNet()
		net.SetDelay(auth.ChallengeInterval * 3 / 4)
		meshes := net.listenAll(t, 2, func(c *Config) { withSecret(c); c.HandshakeTimeout = time.Minute })
		connect(t, meshes[0], meshes[1])
		events := meshes[0].Events(t.Context())
		rotate(t, meshes, nextSecret, testSecret)
		rotate(t, meshes, nextSecret)
		time.Sleep(time.Minute)
		wantNoEvents(t, events)
	})
}

// Half of the nodes get a mistyped secret or keep the old one. When they get the right one a minute
// later, all nodes link again.
func TestMistypedSecretIsCorrected(t *testing.T) {
	t.Parallel()
	for name, typo := range map[string]string{"mistyped": "a secret of the secnod generation", "not updated": testSecret} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				meshes := newFakeNet().fullMesh(t, 4)
				set := func(meshes []*control, secret string) {
					for _, m := range meshes {
						must(t, m.SetSecrets([]string{secret}))
					}
				}

				set(meshes[:2], typo)
				set(meshes[2:], nextSecret)
				time.Sleep(time.Minute)
				wantFull(t, "the half with the wrong secret", meshes[:2])
				wantFull(t, "the other half", meshes[2:])
				set(meshes[:2], nextSecret)
				time.Sleep(2 * time.Second)
				wantFull(t, "after the correction", meshes)
			})
		})
	}
}

// A node that gets the new secret within 10 seconds of the others loses no link.
func TestLateRotationKeepsLinks(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		meshes := newFakeNet().fullMesh(t, 3)
		late, rest := meshes[0], meshes[1:]
		events := late.Events(t.Context())
		for _, m := range rest {
			must(t, m.SetSecrets([]string{nextSecret}))
		}
		time.Sleep(proveWithin - 3*time.Second)
		must(t, late.SetSecrets([]string{nextSecret}))
		time.Sleep(time.Minute)
		wantFull(t, "after the rotation", meshes)
		wantNoEvents(t, events)
	})
}

func TestSetSecretsErrors(t *testing.T) {
	t.Parallel()
	m := listen(t, nil)
	tests := []struct {
		name    string
		secrets []string
		want    string
	}{
		{"none", nil, "SetSecrets"},
		{"short", []string{nextSecret, "short"}, "SetSecrets[1]"},
		{"weak", []string{strings.Repeat("a", 32)}, "SetSecrets[0]"},
	}

	for _, tt := range tests {
		t.Run(tt.name, func(t *testing.T) {
			if err := m.SetSecrets(tt.secrets); err == nil || !strings.Contains(err.Error(), tt.want) {
				t.Errorf("got %v, want an error with %q", err, tt.want)
			}
		})
	}
	connect(t, m, listen(t, nil)) // the old secret is still valid
	if err := listen(t, withoutTLS).SetSecrets([]string{nextSecret}); err == nil || !strings.Contains(err.Error(), "Config.Secrets") {
		t.Errorf("insecure mesh: got %v, want an error about Config.Secrets", err)
	}
}

// The acceptor drops a secret after the dialler has proved it, but before the handshake ends. The
// handshake still succeeds, because the challenge for the new secret follows the welcome.
func TestSetSecretsDuringAHandshake(t *testing.T) {
	t.Parallel()
	ours := newAuthority(t)
	older, newer := NewSecret(), NewSecret()
	var b *control
	b = listen(t, func(c *Config) {
		c.Secrets, c.TLS = []string{newer, older}, ours.config(t, "b")
		c.VerifyPeer = func(tls.ConnectionState, transport.Node) error { return b.SetSecrets([]string{newer}) }
	})
	a := listen(t, func(c *Config) { c.Secrets, c.TLS = []string{older, newer}, ours.config(t, "a") })
	must(t, a.Connect(t.Context(), b.Self()))
}
