package mesh

import (
	"context"
	"crypto/hkdf"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"slices"
	"testing"
	"time"

	"github.com/libcluster-go/cluster/internal/contract"
	"github.com/libcluster-go/cluster/transport"
	"github.com/libcluster-go/cluster/transport/mesh/internal/peers"
	"github.com/libcluster-go/cluster/transport/mesh/internal/socket"
	"github.com/libcluster-go/cluster/transport/mesh/internal/wire"
)

// withoutTLS makes a mesh insecure, which saves CPU time in tests that don't need TLS.
func withoutTLS(c *Config) { c.Secrets, c.Insecure = nil, true }

func withSecret(c *Config) { c.Secrets = []string{testSecret} }

// listenAll starts n meshes, each on its own host.
func (f *fakeNet) listenAll(t *testing.T, n int, change func(*Config)) []*control {
	t.Helper()
	meshes := make([]*control, n)
	for i := range meshes {
		meshes[i] = f.listen(t, i, change)
	}
	return meshes
}

func cutOff(net *fakeNet, a, b *control) { net.partition([]*control{a}, []*control{b}) }

// wantFull checks that every mesh is linked with all the others.
func wantFull(t *testing.T, when string, meshes []*control) {
	t.Helper()
	for _, m := range meshes {
		if n := peerCount(m); n != len(meshes)-1 {
			t.Errorf("%s: %s has %d links, want %d", when, m.Self(), n, len(meshes)-1)
			return
		}
	}
}

// keepLinked makes the meshes redial each other until the test ends, as supervisors would.
func keepLinked(t *testing.T, meshes []*control) {
	t.Helper()
	for _, m := range meshes {
		for _, other := range meshes {
			if m == other {
				continue
			}
			go func() {
				for t.Context().Err() == nil {
					ctx, cancel := context.WithTimeout(t.Context(), 10*time.Second)
					_ = m.Connect(ctx, other.Self())
					cancel()
					select {
					case <-time.After(time.Second):
					case <-t.Context().Done():
					}
				}
			}()
		}
	}
}

// alias gives m's host a second address, which it doesn't advertise. A node that dials it learns
// which peer it has reached only during the handshake.
func (f *fakeNet) alias(m *control, i int) (addr string) {
	f.Balance(hostIP(i), m.address.Listen.Addr())
	return netip.AddrPortFrom(hostIP(i), Port).String()
}

// peersNamed returns the peers that m knows by the name n.
func peersNamed(m *control, n transport.Node) (nodes []transport.Node) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range m.peers.Find(peers.Canonical(n)) {
		nodes = append(nodes, p.Node)
	}
	slices.Sort(nodes)
	return nodes
}

// closeAtEnd closes a mesh whose test may have left peers dead or handlers stuck. Tests of a
// contract.StopError call Close themselves.
func closeAtEnd(t testing.TB, m *control) {
	t.Helper()
	if err := m.Close(); errors.Is(err, errHandlerBusy) {
		t.Error(err)
	}
}

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func (m *Mesh) id() wire.Instance { return m.self.Load().Instance }

func (m *Mesh) linked(id wire.Instance) bool { return m.peer(id) != nil }

// held returns the number of bytes of Config.ReceiveLarge in use.
func (m *Mesh) held() int64 { return int64(m.links.Budget.Used()) }

// dialAt dials an address once. An existing link is not an error.
func dialAt(ctx context.Context, m *control, addr string) error {
	_, err := m.dialLink(ctx, socket.Target{Name: transport.Node(addr), Addr: addr})
	if codeOf(err) == contract.CodeDuplicate {
		return nil
	}
	return err
}

// impersonate makes m claim to be another instance.
func impersonate(m *control, id wire.Instance) {
	h := *m.self.Load()
	h.Instance = id
	m.self.Store(&h)
}

func writeFrame(conn net.Conn, t wire.Type, payload ...[]byte) error {
	_, err := conn.Write(wire.Append(nil, t, slices.Concat(payload...)))
	return err
}

// proofFor computes a proof as SPEC.md describes it.
func proofFor(conn *tls.Conn, secret, label string, answered []byte) []byte {
	state := conn.ConnectionState()
	ekm, _ := state.ExportKeyingMaterial("EXPORTER-cluster-mesh-v1", []byte("L"), 32)
	key, _ := hkdf.Key(sha256.New, []byte(secret), nil, "cluster mesh proof v1", 32)
	mac := hmac.New(sha256.New, key)
	mac.Write(slices.Concat([]byte(label+"L"), ekm, answered))
	return mac.Sum(nil)
}

// wantNoEvents checks that no events other than snapshots are pending.
func wantNoEvents(t *testing.T, all ...<-chan Event) {
	t.Helper()
	for _, events := range all {
		for len(events) > 0 {
			e := <-events
			if _, ok := e.(Snapshot); !ok {
				t.Errorf("unexpected event: %+v", e)
			}
		}
	}
}

func echo(_ context.Context, m Message) ([]byte, error) { return m.Data, nil }

// pacedNodes is a cluster size at which dials are paced.
const pacedNodes = 30

// cutLink ends m's link with n on purpose, without waiting for anything.
func cutLink(m *control, n transport.Node) error { return errors.Join(m.Ban(n), m.Unban(n)) }
